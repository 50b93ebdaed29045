-- Schedules, attempts, requests and history. Times are microseconds since 1970-01-01 UTC by the
-- database's clock. A run changes these rows in the transactions that acquire and release its
-- lease.

-- A row for each schedule, and one for each other unit of work that was attempted and is not done.
CREATE TABLE IF NOT EXISTS /*prefix*/fenced_job_state (
    lease_name   TEXT NOT NULL,
    job          TEXT NOT NULL,
    unit         TEXT NOT NULL, -- `schedule`, `work/<key>` or `request/<id>`
    revision     TEXT NOT NULL, -- changes with every write
    updated_at   INTEGER NOT NULL,
    schedule     TEXT,
    checkpoint   TEXT, -- the settled and the unfinished occurrences
    settled_at   INTEGER, -- no occurrence up to this time runs any more
    next_at      INTEGER, -- when other work than the latest attempt's is due; null: retired
    backlog      INTEGER NOT NULL DEFAULT 0, -- other occurrences that wait for a retry
    skipped      TEXT, -- the key that was skipped last
    given_up     TEXT, -- the key that was given up last, until the next success
    -- the latest attempt
    work_key     TEXT,
    owner_token  TEXT,
    attempts     INTEGER NOT NULL DEFAULT 0,
    max_attempts INTEGER,
    backoff      INTEGER NOT NULL DEFAULT 0, -- the delay that follows if it fails
    retry_at     INTEGER,
    outcome      TEXT, -- null: running or lost
    PRIMARY KEY (lease_name, job, unit)
) STRICT, WITHOUT ROWID;

-- Triggers and reruns that no scheduler has finished yet.
CREATE TABLE IF NOT EXISTS /*prefix*/fenced_job_requests (
    id           TEXT NOT NULL,
    lease_name   TEXT NOT NULL,
    job          TEXT NOT NULL,
    kind         TEXT NOT NULL, -- `trigger` or `rerun`
    work_key     TEXT NOT NULL,
    previous_at  INTEGER NOT NULL,
    due_at       INTEGER NOT NULL,
    next_at      INTEGER NOT NULL,
    reason       TEXT NOT NULL,
    requested_at INTEGER NOT NULL,
    PRIMARY KEY (id)
) STRICT, WITHOUT ROWID;

-- A row for each run, skipped occurrence and operator action.
CREATE TABLE IF NOT EXISTS /*prefix*/fenced_job_history (
    lease_name  TEXT NOT NULL,
    fence_token INTEGER NOT NULL, -- 0: not a run
    id          TEXT NOT NULL, -- of a run: its owner token
    job         TEXT NOT NULL,
    work_key    TEXT,
    attempt     INTEGER NOT NULL DEFAULT 0,
    holder      TEXT NOT NULL,
    request_id  TEXT,
    -- the occurrence's period
    previous_at INTEGER,
    due_at      INTEGER,
    next_at     INTEGER,
    started_at  INTEGER NOT NULL,
    ended_at    INTEGER,
    outcome     TEXT, -- null: running or lost
    detail      TEXT, -- the error or the reason
    kept_until  INTEGER NOT NULL,
    PRIMARY KEY (lease_name, fence_token, id),
    -- for pages and pruning; ending a run changes no indexed column
    -- UNIQUE, so that the database names the indexes, whatever the table prefix
    UNIQUE (started_at, lease_name, fence_token, id),
    UNIQUE (lease_name, started_at, fence_token, id)
) STRICT, WITHOUT ROWID;
