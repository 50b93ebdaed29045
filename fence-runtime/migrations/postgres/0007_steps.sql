-- A row for each recorded step of a unit of work. The commit that completes the work deletes them.

CREATE TABLE IF NOT EXISTS /*prefix*/fenced_job_steps (
    lease_name  text COLLATE "C" NOT NULL,
    work_key    text COLLATE "C" NOT NULL,
    step        text COLLATE "C" NOT NULL,
    ordinal     bigint NOT NULL, -- the latest record of the work has the highest
    result      text, -- JSON; null for batches
    batches     bigint, -- how many have committed; null for other steps
    last_cursor text, -- JSON
    finished    bigint NOT NULL, -- 0 while batches remain, otherwise 1
    fence_token bigint NOT NULL,
    mark        text COLLATE "C" NOT NULL, -- the ID of the transaction that wrote it
    recorded_at bigint NOT NULL, -- microseconds since 1970-01-01 UTC by the database's clock
    PRIMARY KEY (lease_name, work_key, step)
);
