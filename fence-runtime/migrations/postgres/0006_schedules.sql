-- Schedules, attempts, requests and history. Times are microseconds since 1970-01-01 UTC by the
-- database's clock. A run changes these rows in the transactions that acquire and release its
-- lease.

-- A row for each schedule, and one for each other unit of work that was attempted and is not done.
CREATE TABLE IF NOT EXISTS /*prefix*/fenced_job_state (
    lease_name   text COLLATE "C" NOT NULL,
    job          text COLLATE "C" NOT NULL,
    unit         text COLLATE "C" NOT NULL, -- `schedule`, `work/<key>` or `request/<id>`
    revision     text COLLATE "C" NOT NULL, -- changes with every write
    updated_at   bigint NOT NULL,
    schedule     text,
    checkpoint   text, -- the settled and the unfinished occurrences
    settled_at   bigint, -- no occurrence up to this time runs any more
    next_at      bigint, -- when other work than the latest attempt's is due; null: retired
    backlog      bigint NOT NULL DEFAULT 0, -- other occurrences that wait for a retry
    skipped      text COLLATE "C", -- the key that was skipped last
    given_up     text COLLATE "C", -- the key that was given up last, until the next success
    -- the latest attempt
    work_key     text COLLATE "C",
    owner_token  text COLLATE "C",
    attempts     bigint NOT NULL DEFAULT 0,
    max_attempts bigint,
    backoff      bigint NOT NULL DEFAULT 0, -- the delay that follows if it fails
    retry_at     bigint,
    outcome      text, -- null: running or lost
    PRIMARY KEY (lease_name, job, unit)
);

-- Triggers and reruns that no scheduler has finished yet.
CREATE TABLE IF NOT EXISTS /*prefix*/fenced_job_requests (
    id           text COLLATE "C" NOT NULL,
    lease_name   text COLLATE "C" NOT NULL,
    job          text COLLATE "C" NOT NULL,
    kind         text COLLATE "C" NOT NULL, -- `trigger` or `rerun`
    work_key     text COLLATE "C" NOT NULL,
    previous_at  bigint NOT NULL,
    due_at       bigint NOT NULL,
    next_at      bigint NOT NULL,
    reason       text NOT NULL,
    requested_at bigint NOT NULL,
    PRIMARY KEY (id)
);

-- A row for each run, skipped occurrence and operator action.
CREATE TABLE IF NOT EXISTS /*prefix*/fenced_job_history (
    lease_name  text COLLATE "C" NOT NULL,
    fence_token bigint NOT NULL, -- 0: not a run
    id          text COLLATE "C" NOT NULL, -- of a run: its owner token
    job         text COLLATE "C" NOT NULL,
    work_key    text COLLATE "C",
    attempt     bigint NOT NULL DEFAULT 0,
    holder      text NOT NULL,
    request_id  text COLLATE "C",
    -- the occurrence's period
    previous_at bigint,
    due_at      bigint,
    next_at     bigint,
    started_at  bigint NOT NULL,
    ended_at    bigint,
    outcome     text COLLATE "C", -- null: running or lost
    detail      text, -- the error or the reason
    kept_until  bigint NOT NULL,
    PRIMARY KEY (lease_name, fence_token, id),
    -- for pages and pruning; ending a run changes no indexed column
    -- UNIQUE, so that the database names the indexes, whatever the table prefix
    UNIQUE (started_at, lease_name, fence_token, id),
    UNIQUE (lease_name, started_at, fence_token, id)
);
