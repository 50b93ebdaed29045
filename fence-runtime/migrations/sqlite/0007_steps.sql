-- A row for each recorded step of a unit of work. The commit that completes the work deletes them.

CREATE TABLE IF NOT EXISTS /*prefix*/fenced_job_steps (
    lease_name  TEXT NOT NULL,
    work_key    TEXT NOT NULL,
    step        TEXT NOT NULL,
    ordinal     INTEGER NOT NULL, -- the latest record of the work has the highest
    result      TEXT, -- JSON; null for batches
    batches     INTEGER, -- how many have committed; null for other steps
    last_cursor TEXT, -- JSON
    finished    INTEGER NOT NULL, -- 0 while batches remain, otherwise 1
    fence_token INTEGER NOT NULL,
    mark        TEXT NOT NULL, -- the ID of the transaction that wrote it
    recorded_at INTEGER NOT NULL, -- microseconds since 1970-01-01 UTC by the database's clock
    PRIMARY KEY (lease_name, work_key, step)
) STRICT, WITHOUT ROWID;
