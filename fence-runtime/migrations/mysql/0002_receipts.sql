-- One row for every fenced transaction whose run has not ended. By it the outcome of a commit is
-- looked up whose answer was lost. Only used with `FenceBuilder::receipts`.

CREATE TABLE IF NOT EXISTS /*prefix*/fenced_job_receipts (
    lease_name  VARBINARY(190) NOT NULL,
    fence_token BIGINT         NOT NULL,
    mark        VARBINARY(64)  NOT NULL,
    PRIMARY KEY (lease_name, fence_token, mark)
) ENGINE = InnoDB;
