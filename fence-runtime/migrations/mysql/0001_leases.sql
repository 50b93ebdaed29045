-- The lease table for MySQL 8.0.19 and MariaDB 10.6, or later.
-- Times are microseconds since 1970-01-01 UTC by the database's clock.
-- `/*prefix*/` marks the place before every name of fence: run the file as it is, or let
-- `fence_runtime::migrate` put a schema and a table prefix there.

CREATE TABLE IF NOT EXISTS /*prefix*/fenced_job_leases (
    -- bytes: no collation can merge two names
    lease_name   VARBINARY(190) NOT NULL,
    owner_token  VARBINARY(64)  NOT NULL DEFAULT '',
    fence_token  BIGINT         NOT NULL DEFAULT 0,
    leased_until BIGINT         NOT NULL DEFAULT 0,
    holder       VARCHAR(255) CHARACTER SET utf8mb4 NOT NULL DEFAULT '',
    acquired_at  BIGINT         NOT NULL DEFAULT 0,
    renewed_at   BIGINT         NOT NULL DEFAULT 0,
    progress     MEDIUMTEXT CHARACTER SET utf8mb4,
    -- of the last run that has ended
    ended_at     BIGINT,
    outcome      VARCHAR(500) CHARACTER SET utf8mb4,
    succeeded_at BIGINT,
    -- why nobody may acquire the lease
    paused       VARCHAR(500) CHARACTER SET utf8mb4,
    PRIMARY KEY (lease_name),
    -- The guard share-locks this key alone, so that a renewal passes, which changes none of its
    -- columns.
    UNIQUE KEY uq_fence (lease_name, fence_token, owner_token),
    CHECK (length(lease_name) > 0),
    CHECK (fence_token >= 0)
) ENGINE = InnoDB;

CREATE OR REPLACE VIEW /*prefix*/fenced_job_leases_readable AS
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
