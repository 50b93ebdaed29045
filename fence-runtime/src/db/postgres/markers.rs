//! Markers on PostgreSQL: one shared advisory lock, whose key is a hash of the lease and its table.

use super::Pg;
use crate::db::{
    Migrations,
    markers::{MarkerSql, Markers},
    statements,
};

statements! {
    ATTACH = "
        WITH held AS MATERIALIZED (
            SELECT hashtextextended(lease_name, '{leases}'::regclass::oid::bigint) AS marker
            FROM {leases} WHERE lease_name = $lease AND owner_token = $owner
                AND fence_token = $token AND leased_until > {clock} FOR KEY SHARE)
        SELECT CASE WHEN count(*) = 0
            THEN 'fence: {lost_lease}, so it cannot open a session'
            WHEN NOT pg_try_advisory_lock_shared(max(marker))
            THEN 'fence: another program holds the advisory lock of this lease' END::int
        FROM held";

    FIND_MARKERS = "
        SELECT string_agg(pid::text, ',' ORDER BY pid) AS sessions,
            pg_backend_pid()::bigint AS own_id
        FROM {advisory_locks} k
        WHERE key = hashtextextended($lease, '{leases}'::regclass::oid::bigint)";

    /// A role that the pool's hook has set may not see the sessions of the login role.
    USE_LOGIN_ROLE = "
        SELECT set_config('fence.marker',
                hashtextextended($lease, '{leases}'::regclass::oid::bigint)::text, true),
            set_config('role', 'none', true)";

    FIND_IDLE_MARKERS = "
        SELECT (date_part('epoch', clock_timestamp() - max(a.state_change)) * 1000000)::bigint
            AS idle_us
        FROM {advisory_locks} k JOIN pg_stat_activity a ON a.pid = k.pid
        WHERE k.key::text = current_setting('fence.marker')";

    /// A pooler can give a process ID to another client. The lock keeps a successor from attaching
    /// while `END_SESSION` runs. Sessions belong to the login role, which a role that the pool's
    /// hook has set may not signal.
    LOCK_MARKER = "
        SELECT set_config('fence.marker', max(marker)::text, true), set_config('role', 'none', true)
        FROM (SELECT hashtextextended(lease_name, '{leases}'::regclass::oid::bigint) AS marker
            FROM {leases} WHERE lease_name = $lease AND owner_token = $owner FOR KEY SHARE) held";

    END_SESSION = "
        SELECT pg_terminate_backend(pid) FROM {advisory_locks} k
        WHERE pid = $session AND key::text = current_setting('fence.marker')";
}

impl Markers for Pg {
    fn marker_sql(&self) -> Option<MarkerSql> {
        Some(MarkerSql {
            attach: ATTACH,
            // A pooler that has passed the probe only because of that SET must pin this client too.
            // The row lock is the only change, so the commit need not wait for the disk.
            begin: "SET fence.probe = on; BEGIN ISOLATION LEVEL READ COMMITTED READ WRITE; \
                SET LOCAL synchronous_commit = off; ",
            commit: "; COMMIT",
            find: FIND_MARKERS,
            find_idle: &[USE_LOGIN_ROLE, FIND_IDLE_MARKERS],
            end: &[LOCK_MARKER, END_SESSION],
            end_own: "SET ROLE NONE; SELECT pg_terminate_backend(pg_backend_pid())",
            max_sessions: u32::MAX,
            grant: "pg_signal_backend",
            same_login: "",
        })
    }

    #[cfg(feature = "testing")]
    fn recorder_sql(&self) -> Option<crate::db::recorder::RecorderSql> {
        Some(super::recorder::SQL)
    }

    fn is_end_denied(&self, error: &sqlx::Error) -> bool {
        self.is_denied(error)
    }
}
