-- One row for each piece of work that is done, of jobs with `once` or `every`. Times are
-- microseconds since 1970 in UTC.

CREATE TABLE IF NOT EXISTS /*prefix*/fenced_job_done (
    lease_name  VARBINARY(190) NOT NULL,
    work_key    VARBINARY(190) NOT NULL,
    fence_token BIGINT NOT NULL,
    done_at     BIGINT NOT NULL,
    -- null: for ever
    kept_until  BIGINT,
    PRIMARY KEY (lease_name, work_key)
) ENGINE = InnoDB;
