-- A row for each recorded step of a unit of work. The commit that completes the work deletes them.

CREATE TABLE IF NOT EXISTS /*prefix*/fenced_job_steps (
    lease_name  VARBINARY(190) NOT NULL,
    work_key    VARBINARY(190) NOT NULL,
    step        VARBINARY(190) NOT NULL,
    ordinal     BIGINT NOT NULL, -- the latest record of the work has the highest
    result      MEDIUMBLOB, -- JSON; null for batches
    batches     BIGINT, -- how many have committed; null for other steps
    last_cursor MEDIUMBLOB, -- JSON
    finished    BIGINT NOT NULL, -- 0 while batches remain, otherwise 1
    fence_token BIGINT NOT NULL,
    mark        VARBINARY(64) NOT NULL, -- the ID of the transaction that wrote it
    recorded_at BIGINT NOT NULL, -- microseconds since 1970-01-01 UTC by the database's clock
    PRIMARY KEY (lease_name, work_key, step)
) ENGINE = InnoDB;
