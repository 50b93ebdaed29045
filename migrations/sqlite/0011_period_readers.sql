-- The schedules whose job has called `ctx.period()` outside its own body. `migrations/tables.md`
-- describes the table.
CREATE TABLE IF NOT EXISTS /*prefix*/fenced_job_period_readers (
    lease_name  TEXT NOT NULL,
    schedule_id INTEGER NOT NULL,
    PRIMARY KEY (lease_name, schedule_id)
) STRICT, WITHOUT ROWID;
