-- The highest generation of each lease that uses generations. `pending` is true until a run of that
-- generation has acquired the lease. It is a separate table, so adding it does not delay renewals.
CREATE TABLE IF NOT EXISTS /*prefix*/fenced_job_generations (
    lease_name TEXT NOT NULL PRIMARY KEY,
    generation INTEGER NOT NULL,
    pending    INTEGER NOT NULL
) STRICT, WITHOUT ROWID;
