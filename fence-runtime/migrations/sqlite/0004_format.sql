-- Records the oldest format whose binaries may use these tables. `build` checks it.
CREATE VIEW IF NOT EXISTS /*prefix*/fenced_job_format AS
SELECT 'fence: oldest compatible format 2' AS note;
