-- Lets the status find two jobs that share one schedule row by accident. The table is optional:
-- without it, replicas only log that. The manual page `stored_state` describes the columns.
CREATE TABLE IF NOT EXISTS /*prefix*/fenced_job_live_names (
    lease_name VARBINARY(190) NOT NULL,
    job        VARBINARY(190) NOT NULL,
    other_job  VARBINARY(190) NOT NULL,
    required   TINYINT NOT NULL,
    declared   TINYINT,
    live_since BIGINT NOT NULL,
    seen_at    BIGINT NOT NULL,
    expires_at BIGINT NOT NULL,
    PRIMARY KEY (lease_name, job, other_job)
) ENGINE = InnoDB;
