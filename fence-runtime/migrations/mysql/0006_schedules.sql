-- Schedules, attempts, requests and history. Times are microseconds since 1970-01-01 UTC by the
-- database's clock. A run changes these rows in the transactions that acquire and release its
-- lease.

-- A row for each schedule, and one for each other unit of work that was attempted and is not done.
CREATE TABLE IF NOT EXISTS /*prefix*/fenced_job_state (
    lease_name   VARBINARY(190) NOT NULL,
    job          VARBINARY(190) NOT NULL,
    unit         VARBINARY(255) NOT NULL, -- `schedule`, `work/<key>` or `request/<id>`
    revision     VARBINARY(64) NOT NULL, -- changes with every write
    updated_at   BIGINT NOT NULL,
    schedule     MEDIUMBLOB,
    checkpoint   MEDIUMBLOB, -- the settled and the unfinished occurrences
    settled_at   BIGINT, -- no occurrence up to this time runs any more
    next_at      BIGINT, -- when other work than the latest attempt's is due; null: retired
    backlog      BIGINT NOT NULL DEFAULT 0, -- other occurrences that wait for a retry
    skipped      VARBINARY(190), -- the key that was skipped last
    given_up     VARBINARY(190), -- the key that was given up last, until the next success
    -- the latest attempt
    work_key     VARBINARY(190),
    owner_token  VARBINARY(64),
    attempts     BIGINT NOT NULL DEFAULT 0,
    max_attempts BIGINT,
    backoff      BIGINT NOT NULL DEFAULT 0, -- the delay that follows if it fails
    retry_at     BIGINT,
    outcome      MEDIUMBLOB, -- null: running or lost
    PRIMARY KEY (lease_name, job, unit)
) ENGINE = InnoDB;

-- Triggers and reruns that no scheduler has finished yet.
CREATE TABLE IF NOT EXISTS /*prefix*/fenced_job_requests (
    id           VARBINARY(64) NOT NULL,
    lease_name   VARBINARY(190) NOT NULL,
    job          VARBINARY(190) NOT NULL,
    kind         VARBINARY(64) NOT NULL, -- `trigger` or `rerun`
    work_key     VARBINARY(190) NOT NULL,
    previous_at  BIGINT NOT NULL,
    due_at       BIGINT NOT NULL,
    next_at      BIGINT NOT NULL,
    reason       MEDIUMBLOB NOT NULL,
    requested_at BIGINT NOT NULL,
    PRIMARY KEY (id)
) ENGINE = InnoDB;

-- A row for each run, skipped occurrence and operator action.
CREATE TABLE IF NOT EXISTS /*prefix*/fenced_job_history (
    lease_name  VARBINARY(190) NOT NULL,
    fence_token BIGINT NOT NULL, -- 0: not a run
    id          VARBINARY(255) NOT NULL, -- of a run: its owner token
    job         VARBINARY(190) NOT NULL,
    work_key    VARBINARY(190),
    attempt     BIGINT NOT NULL DEFAULT 0,
    holder      MEDIUMBLOB NOT NULL,
    request_id  VARBINARY(64),
    -- the occurrence's period
    previous_at BIGINT,
    due_at      BIGINT,
    next_at     BIGINT,
    started_at  BIGINT NOT NULL,
    ended_at    BIGINT,
    outcome     VARBINARY(64), -- null: running or lost
    detail      MEDIUMBLOB, -- the error or the reason
    kept_until  BIGINT NOT NULL,
    PRIMARY KEY (lease_name, fence_token, id),
    -- for pages and pruning; ending a run changes no indexed column
    KEY by_time (started_at, lease_name, fence_token, id),
    KEY by_lease (lease_name, started_at, fence_token, id)
) ENGINE = InnoDB;
