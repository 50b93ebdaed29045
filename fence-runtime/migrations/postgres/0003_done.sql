-- One row for each piece of work that is done, of jobs with `once` or `every`.

CREATE TABLE IF NOT EXISTS /*prefix*/fenced_job_done (
    lease_name  text COLLATE "C" NOT NULL,
    work_key    text COLLATE "C" NOT NULL,
    fence_token bigint NOT NULL,
    done_at     timestamptz NOT NULL,
    kept_until  timestamptz, -- null: for ever
    PRIMARY KEY (lease_name, work_key)
);
