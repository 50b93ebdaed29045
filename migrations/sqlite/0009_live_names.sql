-- Lets the status find two jobs that share one schedule row by accident. The table is optional:
-- without it, replicas only log that. The manual page `stored_state` describes the columns.
CREATE TABLE IF NOT EXISTS /*prefix*/fenced_job_live_names (
    lease_name TEXT NOT NULL,
    job        TEXT NOT NULL,
    other_job  TEXT NOT NULL,
    required   INTEGER NOT NULL,
    declared   INTEGER,
    live_since INTEGER NOT NULL,
    seen_at    INTEGER NOT NULL,
    expires_at INTEGER NOT NULL,
    PRIMARY KEY (lease_name, job, other_job)
) STRICT, WITHOUT ROWID;
