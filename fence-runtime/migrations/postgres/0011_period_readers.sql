-- The schedules whose job has called `ctx.period()` outside its own body. `migrations/tables.md`
-- describes the table.
CREATE TABLE IF NOT EXISTS /*prefix*/fenced_job_period_readers (
    lease_name  text COLLATE "C" NOT NULL,
    schedule_id bigint NOT NULL,
    PRIMARY KEY (lease_name, schedule_id)
);

-- step
-- Roles get the privileges that they have on the table of schedules.
DO $fence$
DECLARE
    held record;
BEGIN
    FOR held IN
        SELECT a.privilege_type, CASE WHEN a.grantee = 0 THEN 'PUBLIC'
            ELSE a.grantee::regrole::text END AS role
        FROM pg_class c, aclexplode(COALESCE(c.relacl, acldefault('r', c.relowner))) a
        WHERE c.oid = '/*prefix*/fenced_job_schedules'::regclass
            AND a.privilege_type IN ('SELECT', 'INSERT', 'UPDATE', 'DELETE')
    LOOP
        EXECUTE format('GRANT %s ON /*prefix*/fenced_job_period_readers TO %s',
            held.privilege_type, held.role);
    END LOOP;
END
$fence$;
