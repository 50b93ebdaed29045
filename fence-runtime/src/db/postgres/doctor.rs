//! Durability settings, connection limits and lease tables on PostgreSQL.

use super::{super::doctor::Diagnostics, Pg};

impl Diagnostics for Pg {
    fn risky_settings(&self) -> &'static [(&'static str, &'static str)] {
        &[
            (
                "current_setting('fsync') = 'off'",
                "fsync = off: a power failure can undo takeovers and completed work. Set it to on",
            ),
            (
                "current_setting('full_page_writes') = 'off'",
                "full_page_writes = off: a power failure can corrupt the lease table. Set it to \
             on, unless the storage writes pages atomically",
            ),
            (
                "current_setting('synchronous_commit') = 'off'",
                "synchronous_commit = off: a crash can undo a fenced transaction that reported \
             success, so its work runs again. Set it to on for this role",
            ),
        ]
    }

    // `sync_state` is NULL for a role without `pg_monitor`. A logical subscriber is no standby.
    fn has_only_async_standbys(&self) -> Option<&'static str> {
        Some(
            "(SELECT bool_and(sync_state = 'async' \
            OR current_setting('synchronous_commit') IN ('local', 'off')) \
          FROM pg_stat_replication r WHERE state <> 'backup' AND NOT EXISTS ( \
            SELECT FROM pg_replication_slots WHERE active_pid = r.pid AND slot_type = 'logical'))",
        )
    }

    // `backend_type` would be NULL for the sessions of other roles.
    fn select_connection_limits(&self) -> Option<&'static str> {
        Some(
            "WITH sessions AS (SELECT datid, usesysid FROM pg_stat_activity \
            WHERE datid IS NOT NULL AND usesysid IS NOT NULL), \
         me AS (SELECT oid, rolconnlimit FROM pg_roles \
            WHERE rolname = session_user AND NOT rolsuper) \
         SELECT 'max_connections' AS name, current_setting('max_connections')::bigint \
            - current_setting('superuser_reserved_connections')::bigint \
            - coalesce(current_setting('reserved_connections', true)::bigint, 0) AS most, \
            (SELECT count(*) FROM sessions) AS used \
         UNION ALL SELECT 'the CONNECTION LIMIT of the role', rolconnlimit, \
            (SELECT count(*) FROM sessions WHERE usesysid = me.oid) \
            FROM me WHERE rolconnlimit >= 0 \
         UNION ALL SELECT 'the CONNECTION LIMIT of the database', datconnlimit, \
            (SELECT count(*) FROM sessions WHERE datid = d.oid) \
            FROM me, pg_database d WHERE datname = current_database() AND datconnlimit >= 0",
        )
    }

    fn lease_tables(&self, _: &str) -> String {
        "SELECT nspname::text AS place, relname::text AS name \
         FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace \
         WHERE relkind = 'r' AND relname LIKE '%fenced_job_leases'"
            .to_owned()
    }
}
