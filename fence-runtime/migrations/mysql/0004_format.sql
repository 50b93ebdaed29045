-- A view that runs as its definer breaks `mysqldump` once that user has been dropped.
CREATE OR REPLACE SQL SECURITY INVOKER VIEW /*prefix*/fenced_job_leases_readable AS
SELECT CONVERT(lease_name USING utf8mb4) AS lease_name,
       CONVERT(owner_token USING utf8mb4) AS owner_token,
       fence_token,
       TIMESTAMPADD(MICROSECOND, leased_until, CAST('1970-01-01' AS DATETIME(6))) AS leased_until,
       holder,
       TIMESTAMPADD(MICROSECOND, acquired_at, CAST('1970-01-01' AS DATETIME(6))) AS acquired_at,
       TIMESTAMPADD(MICROSECOND, renewed_at, CAST('1970-01-01' AS DATETIME(6))) AS renewed_at,
       progress,
       TIMESTAMPADD(MICROSECOND, ended_at, CAST('1970-01-01' AS DATETIME(6))) AS ended_at,
       outcome,
       TIMESTAMPADD(MICROSECOND, succeeded_at, CAST('1970-01-01' AS DATETIME(6))) AS succeeded_at,
       paused
  FROM /*prefix*/fenced_job_leases;

-- step
-- Records the oldest format whose binaries may use these tables. `build` checks it.
-- It is a table comment, so reading it needs no new privilege. It is not on the lease table, so
-- writing it does not delay renewals.
ALTER TABLE /*prefix*/fenced_job_done COMMENT = 'fence: oldest compatible format 2';
