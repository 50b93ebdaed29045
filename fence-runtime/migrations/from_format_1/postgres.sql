-- Converts format 1 tables. Stop all format 1 binaries first, and apply all numbered migrations
-- afterwards. To resume after an interruption, skip the steps whose condition is false.

-- step if column fenced_job_receipts.receipt
ALTER TABLE /*prefix*/fenced_job_receipts RENAME COLUMN receipt TO mark;

-- step unless column fenced_job_leases.ended_at
ALTER TABLE /*prefix*/fenced_job_leases ADD COLUMN ended_at timestamptz;

-- step unless column fenced_job_leases.outcome
ALTER TABLE /*prefix*/fenced_job_leases ADD COLUMN outcome text;

-- step unless column fenced_job_leases.succeeded_at
ALTER TABLE /*prefix*/fenced_job_leases ADD COLUMN succeeded_at timestamptz;

-- step unless column fenced_job_leases.paused
ALTER TABLE /*prefix*/fenced_job_leases ADD COLUMN paused text;

-- step if column fenced_job_leases.seals
-- Last, because this column shows that the conversion is unfinished.
DROP FUNCTION IF EXISTS /*prefix*/fence_begin_v1(text, text, bigint, text, text, text);
ALTER TABLE /*prefix*/fenced_job_leases DROP COLUMN seals;
