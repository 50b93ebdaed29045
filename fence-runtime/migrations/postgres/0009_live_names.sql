-- Lets the status find two jobs that share one schedule row by accident. The table is optional:
-- without it, replicas only log that. The manual page `stored_state` describes the columns.
CREATE TABLE IF NOT EXISTS /*prefix*/fenced_job_live_names (
    lease_name text COLLATE "C" NOT NULL,
    job        text COLLATE "C" NOT NULL,
    other_job  text COLLATE "C" NOT NULL,
    required   smallint NOT NULL,
    declared   smallint,
    live_since bigint NOT NULL,
    seen_at    bigint NOT NULL,
    expires_at bigint NOT NULL,
    PRIMARY KEY (lease_name, job, other_job)
);

-- step
-- Roles get the privileges that they have on the table of names.
DO $fence$
DECLARE
    held record;
BEGIN
    FOR held IN
        SELECT a.privilege_type, CASE WHEN a.grantee = 0 THEN 'PUBLIC'
            ELSE a.grantee::regrole::text END AS role
        FROM pg_class c, aclexplode(COALESCE(c.relacl, acldefault('r', c.relowner))) a
        WHERE c.oid = '/*prefix*/fenced_job_names'::regclass
            AND a.privilege_type IN ('SELECT', 'INSERT', 'UPDATE', 'DELETE')
    LOOP
        EXECUTE format('GRANT %s ON /*prefix*/fenced_job_live_names TO %s',
            held.privilege_type, held.role);
    END LOOP;
END
$fence$;
