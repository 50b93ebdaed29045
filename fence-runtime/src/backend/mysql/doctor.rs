//! Durability settings, connection limits and lease tables on MySQL and MariaDB.

use sqlx::{Executor, MySqlConnection, Row};

use super::{
    super::{doctor::Diagnostics, hex},
    My,
};

impl Diagnostics for My {
    const RISKY_SETTINGS: &'static [(&'static str, &'static str)] = &[
        (
            "@@GLOBAL.innodb_flush_log_at_trx_commit IN (0, 2)",
            "innodb_flush_log_at_trx_commit is not 1: a power failure can undo takeovers and \
             completed work. Set it to 1",
        ),
        (
            "@@GLOBAL.log_bin AND @@GLOBAL.sync_binlog <> 1",
            "sync_binlog is not 1: after a power failure, the binary log and its replicas can \
             lack takeovers and completed work. Set it to 1",
        ),
    ];

    // The session's `max_user_connections` is the account's limit, if it has one.
    const CONNECTION_LIMITS: Option<&'static str> = Some(
        "SELECT 'max_connections' AS name, CAST(@@GLOBAL.max_connections AS SIGNED) AS most, \
            (SELECT CAST(VARIABLE_VALUE AS SIGNED) \
             FROM /*!80000 performance_schema.global_status*/ \
                /*M!100600 information_schema.GLOBAL_STATUS*/ \
             WHERE VARIABLE_NAME = 'Threads_connected') AS used \
         UNION ALL SELECT 'max_user_connections', CAST(@@SESSION.max_user_connections AS SIGNED), \
            (SELECT COUNT(*) FROM information_schema.PROCESSLIST WHERE USER = \
                (SELECT USER FROM information_schema.PROCESSLIST WHERE ID = CONNECTION_ID())) \
            FROM DUAL WHERE @@SESSION.max_user_connections > 0",
    );

    /// Unlike the catalog's tables, SHOW GRANTS includes the privileges of active roles.
    async fn risky_privilege(conn: &mut MySqlConnection) -> sqlx::Result<Option<String>> {
        const RISKY: [&str; 4] = ["ALL PRIVILEGES", "SUPER", "CONNECTION_ADMIN", "READ_ONLY ADMIN"];
        let mut held = Vec::new();
        for row in conn.fetch_all("SHOW GRANTS").await? {
            let grant = String::from_utf8_lossy(row.try_get_unchecked(0)?);
            let (global, _) = grant.split_once(" ON *.* ").unwrap_or_default();
            held.extend(RISKY.into_iter().filter(|privilege| global.contains(privilege)));
        }
        Ok((!held.is_empty()).then(|| {
            format!(
                "this user has {} on *.*, so a server may accept its writes despite `read_only`. \
                 fence checks its own transactions, but not your pool's. Revoke that privilege",
                held.join(" and ")
            )
        }))
    }

    /// The server's other databases belong to other services.
    fn lease_tables(schema: &str) -> String {
        let within = |schema: &str| {
            format!(
                "SELECT TABLE_SCHEMA AS place, TABLE_NAME AS name FROM information_schema.TABLES \
                 WHERE TABLE_SCHEMA = {schema} AND TABLE_NAME LIKE '%fenced_job_leases'"
            )
        };
        format!(
            "{} UNION {}",
            within("DATABASE()"),
            within(&format!("_utf8mb4 X'{}'", hex(schema)))
        )
    }
}
