-- One row for each piece of work that is done, of jobs with `once` or `every`. Times are
-- microseconds since 1970 in UTC.

CREATE TABLE IF NOT EXISTS /*prefix*/fenced_job_done (
    lease_name  TEXT    NOT NULL,
    work_key    TEXT    NOT NULL,
    fence_token INTEGER NOT NULL,
    done_at     INTEGER NOT NULL,
    kept_until  INTEGER, -- null: for ever
    PRIMARY KEY (lease_name, work_key)
) STRICT, WITHOUT ROWID;
