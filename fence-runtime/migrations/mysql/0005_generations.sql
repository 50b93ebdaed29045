-- The highest generation of each lease that uses generations. `pending` is true until a run of that
-- generation has acquired the lease. It is a separate table, so adding it does not delay renewals.
CREATE TABLE IF NOT EXISTS /*prefix*/fenced_job_generations (
    lease_name VARBINARY(190) NOT NULL PRIMARY KEY,
    generation BIGINT NOT NULL,
    pending    BOOLEAN NOT NULL
) ENGINE = InnoDB;
