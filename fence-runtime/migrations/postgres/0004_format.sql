-- Records the oldest format whose binaries may use these tables. `build` checks it.
-- It is a table comment, so reading it needs no new privilege. It is not on the lease table, so
-- writing it does not delay renewals.
COMMENT ON TABLE /*prefix*/fenced_job_done IS 'fence: oldest compatible format 2';
