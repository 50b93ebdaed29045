-- The option `delay` of each schedule that has one, in microseconds. Only delayed jobs need this
-- table. `migrations/tables.md` describes it.
CREATE TABLE IF NOT EXISTS /*prefix*/fenced_job_delays (
    lease_name  TEXT NOT NULL,
    schedule_id INTEGER NOT NULL,
    start_delay INTEGER NOT NULL CHECK (start_delay BETWEEN 1 AND 31536000000000),
    PRIMARY KEY (lease_name, schedule_id)
) STRICT, WITHOUT ROWID;
