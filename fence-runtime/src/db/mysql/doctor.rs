//! Durability settings, connection limits, lease tables and triggers on MySQL and MariaDB.

use async_trait::async_trait;
use sqlx::{AssertSqlSafe, Executor};

use super::{
    super::{
        Conn, Tables,
        doctor::{Diagnostics, ObsoleteTriggers},
        hex,
        protect::{Installed, OBSOLETE_PREFIX, PREFIX, Table, identifier},
    },
    My,
    protect::{gives, grants, texts},
    triggers::qualified,
};

#[async_trait]
impl Diagnostics for My {
    fn risky_settings(&self) -> &'static [(&'static str, &'static str)] {
        &[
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
        ]
    }

    // The session's `max_user_connections` is the account's limit, if it has one.
    fn select_connection_limits(&self) -> Option<&'static str> {
        Some(
            "SELECT 'max_connections' AS name, CAST(@@GLOBAL.max_connections AS SIGNED) AS most, \
            (SELECT CAST(VARIABLE_VALUE AS SIGNED) \
             FROM /*!80000 performance_schema.global_status*/ \
                /*M!100600 information_schema.GLOBAL_STATUS*/ \
             WHERE VARIABLE_NAME = 'Threads_connected') AS used \
         UNION ALL SELECT 'max_user_connections', CAST(@@SESSION.max_user_connections AS SIGNED), \
            (SELECT COUNT(*) FROM information_schema.PROCESSLIST WHERE USER = \
                (SELECT USER FROM information_schema.PROCESSLIST WHERE ID = CONNECTION_ID())) \
            FROM DUAL WHERE @@SESSION.max_user_connections > 0",
        )
    }

    async fn risky_privilege(&self, conn: &mut Conn) -> sqlx::Result<Option<String>> {
        let conn = conn.typed::<Self>();
        const RISKY: [&str; 4] = ["ALL PRIVILEGES", "SUPER", "CONNECTION_ADMIN", "READ_ONLY ADMIN"];
        let mut held = Vec::new();
        for [grant] in grants(conn).await? {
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

    async fn protection_hints(&self, conn: &mut Conn) -> sqlx::Result<Vec<String>> {
        let conn = conn.typed::<Self>();
        let grants = grants(conn).await?;
        let mut hints = Vec::new();
        let mut global = grants.iter().filter(|[grant]| grant.contains(" ON *.* "));
        let has_super = global.any(|[grant]| gives(grant, "SUPER", &Table::default()));
        let needs_super = "SELECT 1 FROM DUAL \
            WHERE @@GLOBAL.log_bin AND NOT @@GLOBAL.log_bin_trust_function_creators";
        if !has_super && !conn.fetch_all(needs_super).await?.is_empty() {
            let hint = "the binary log is on, so this login cannot install the triggers of \
                `.protect` (error 1419). Set `log_bin_trust_function_creators = 1`, or run \
                `fence protect` as a user with SUPER";
            hints.push(hint.to_owned());
        }

        let protected = format!(
            "SELECT DISTINCT EVENT_OBJECT_SCHEMA, EVENT_OBJECT_TABLE \
             FROM information_schema.TRIGGERS WHERE EVENT_OBJECT_SCHEMA = DATABASE() \
             AND EVENT_MANIPULATION = 'DELETE' AND INSTR(TRIGGER_NAME, '{PREFIX}') = 1"
        );
        for row in conn.fetch_all(AssertSqlSafe(protected)).await? {
            let [schema, name] = texts(&row)?;
            let table = Table { schema, name, ..Table::default() };
            if grants.iter().any(|[grant]| gives(grant, "DROP", &table)) {
                hints.push(format!(
                    "TRUNCATE bypasses the protection of {}, and this login may run it. To prevent \
                     that, migrate as another user, and revoke DROP from this one",
                    qualified(&table)
                ));
            }
        }
        Ok(hints)
    }

    /// A trigger in another database belongs to this fence if it names the lease table. Only
    /// MySQL looks there: MariaDB would have to read the files of every database on the server.
    async fn obsolete_triggers(
        &self,
        conn: &mut Conn,
        tables: &Tables,
    ) -> sqlx::Result<ObsoleteTriggers> {
        let conn = conn.typed::<Self>();
        let select = format!(
            "SELECT TRIGGER_SCHEMA, EVENT_OBJECT_TABLE, TRIGGER_NAME \
             FROM information_schema.TRIGGERS WHERE INSTR(TRIGGER_NAME, '{OBSOLETE_PREFIX}') = 1"
        );
        let (home, _) = tables.parts();
        let sql = format!(
            "{select} AND EVENT_OBJECT_SCHEMA = DATABASE() \
             UNION {select} AND EVENT_OBJECT_SCHEMA = _utf8mb4 X'{}' \
             /*!80000 UNION {select} AND INSTR(ACTION_STATEMENT, _utf8mb4 X'{}') > 0 */",
            hex(home.trim_matches('`')),
            hex(&tables.leases())
        );
        let mut found = Vec::new();
        for row in conn.fetch_all(AssertSqlSafe(sql)).await? {
            let [schema, table, name] = texts(&row)?;
            let trigger = format!("{}.{}", identifier('`', &schema), identifier('`', &name));
            let drop = Some(format!("DROP TRIGGER IF EXISTS {trigger}"));
            let table = qualified(&Table { schema, name: table, ..Table::default() });
            found.push(Installed { name, table, drop, ..Installed::default() });
        }
        let [schema] = texts(&conn.fetch_one("SELECT DATABASE()").await?)?;
        let any_table = Table { schema, ..Table::default() };
        let sees_all = grants(conn).await?.iter().any(|[it]| gives(it, "TRIGGER", &any_table));
        Ok(ObsoleteTriggers { found, may_be_hidden: !sees_all })
    }

    /// The server's other databases belong to other services.
    fn lease_tables(&self, schema: &str) -> String {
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
