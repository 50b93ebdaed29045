-- The option `delay` of each schedule that has one, in microseconds. Only delayed jobs need this
-- table. `migrations/tables.md` describes it.
CREATE TABLE IF NOT EXISTS /*prefix*/fenced_job_delays (
    lease_name  text COLLATE "C" NOT NULL,
    schedule_id bigint NOT NULL,
    start_delay bigint NOT NULL CHECK (start_delay BETWEEN 1 AND 31536000000000),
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
        EXECUTE format('GRANT %s ON /*prefix*/fenced_job_delays TO %s',
            held.privilege_type, held.role);
    END LOOP;
END
$fence$;
