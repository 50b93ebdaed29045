-- One row for every fenced transaction whose run has not ended. By it the outcome of a commit is
-- looked up whose answer was lost. Only used with `FenceBuilder::receipts`.

CREATE TABLE IF NOT EXISTS /*prefix*/fenced_job_receipts (
    lease_name  text COLLATE "C" NOT NULL,
    fence_token bigint NOT NULL,
    mark        text COLLATE "C" NOT NULL,
    PRIMARY KEY (lease_name, fence_token, mark)
);
