//! Search path, supported settings and poolers on PostgreSQL.

use async_trait::async_trait;

use sqlx::{AssertSqlSafe, Connection, Executor, PgConnection, Row, postgres::PgRow};

use super::{
    super::{
        Client, Conn, Probe, SessionSettings,
        client::TextRow,
        probe::{HOME, Place, StatementName},
    },
    Pg, STALL_TIMEOUT_SETTING,
    errors::is_unprepared,
    text,
};
use crate::base::limits::POOLER_PROBE_TIMEOUT;

/// Matches SQL that changes a session, except for the settings that PgBouncer keeps for each
/// client.
const SESSION_COMMAND: &str = concat!(
    r"(?i)(?:^|;)(?:\s|/\*[^*]*\*/|--[^\n]*\n)*set\s+",
    r"(?!(?:session\s+)?(?:local|transaction|constraints|time\s*zone|names|",
    r"application_name|client_encoding|datestyle|intervalstyle|standard_conforming_strings)\M)",
    r#"[\w."]+|(?:^|;)\s*(?:listen|load|prepare|create\s+temp)|"#,
    r"set_config(?!\s*\(\s*.application_name\M)|pg_(?:try_)?advisory_lock"
);

/// Matches the last query of a hook that has renamed its connection. Other replicas have that name
/// too, so it must match none of fence's own queries, and no setting of a single transaction.
const RENAMED_HOOK: &str = concat!(
    r"\mset\s+(?:session\s+)?application_name|set_config\s*\(\s*.application_name|",
    r"^\s*set\s+(?!\s|local\M|transaction\M|fence\.|default_transaction_read_only)|",
    r"^\s*select\s+set_config\s*\([^()]*,\s*false\s*\)"
);

/// The `application_name` under which the hooks are tried. A pooler passes it to the server.
pub(super) fn hook_name(id: u64) -> String {
    format!("fence hooks {id:016x}")
}

#[async_trait]
impl Probe for Pg {
    fn has_poolers(&self) -> bool {
        true
    }

    fn select_isolation(&self) -> Option<&'static str> {
        Some("SELECT current_setting('default_transaction_isolation') AS level")
    }

    fn select_version(&self) -> Option<&'static str> {
        Some("SELECT version() AS version")
    }

    /// The two times are equal only in a transaction's first statement. A service's tests may have
    /// their own `now` in the search path.
    async fn is_in_transaction(&self, conn: &mut Conn) -> sqlx::Result<bool> {
        let sql = "SELECT pg_catalog.now() <> pg_catalog.statement_timestamp()";
        Ok(conn.run(sql).await?.get(0)? == Some("t"))
    }

    async fn places(
        &self,
        conn: &mut Conn,
        is_pooled: bool,
        schema: Option<&str>,
        prefix: &str,
    ) -> Result<Vec<Place>, sqlx::Error> {
        let conn = conn.typed::<Self>();
        let path =
            schema.map_or("current_schemas(false)".into(), |s| format!("ARRAY[{}]", text(s)));
        let has = |table: &str| {
            format!(
                "EXISTS (SELECT FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace \
                 WHERE n.nspname = p.name AND c.relname = '{prefix}{table}')"
            )
        };
        let reset = if is_pooled { "SET LOCAL search_path TO DEFAULT; " } else { "" };
        let sql = format!(
            "{reset}SELECT p.name::text, {}, {} FROM unnest({path}) \
             WITH ORDINALITY p (name, place) ORDER BY p.place",
            has("fenced_job_leases"),
            has(HOME)
        );
        let place = |row: &PgRow| {
            Ok(Place {
                schema: row.try_get(0)?,
                has_leases: row.try_get(1)?,
                is_marked: row.try_get(2)?,
            })
        };
        conn.fetch_all(sqlx::raw_sql(AssertSqlSafe(sql))).await?.iter().map(place).collect()
    }

    /// Not every operating system supports the two settings, so they are tried.
    async fn session_settings(&self, conn: &mut Conn) -> Result<SessionSettings, sqlx::Error> {
        let conn = conn.typed::<Self>();
        // On a system without support, the server logs a message and shows 0.
        let stall = format!(
            "BEGIN; SET LOCAL {STALL_TIMEOUT_SETTING} = 300; \
             SELECT current_setting('{STALL_TIMEOUT_SETTING}'); COMMIT"
        );
        let rows = conn.fetch_all(sqlx::raw_sql(AssertSqlSafe(stall))).await?;
        let kept = rows.first().map(|row| row.try_get::<String, _>(0)).transpose()?;
        let ends_stalled_clients = kept.is_some_and(|kept| kept != "0");
        // This fails before PostgreSQL 14.
        let check = "SELECT set_config('client_connection_check_interval', '300', true)";
        let checks_clients = conn.execute(check).await.is_ok();
        Ok(SessionSettings { checks_clients, ends_stalled_clients, ..SessionSettings::default() })
    }

    /// Compares by an advisory lock, which belongs to one database of one server.
    async fn is_elsewhere(
        &self,
        conn: &mut Conn,
        other: &mut dyn Client,
    ) -> Result<bool, sqlx::Error> {
        let conn = conn.typed::<Self>();
        let (key, _) = uuid::Uuid::new_v4().as_u64_pair();
        let key = key.cast_signed();
        let lock = format!("SELECT pg_advisory_xact_lock({key})");
        let query = format!("SELECT pg_try_advisory_xact_lock({key})");
        let found = query_beside(conn, lock, other, query).await?;
        found.map_or(Ok(false), |row| Ok(row.get(0)? == Some("t")))
    }

    /// A pooler that rotates its server connections changes the backend between two statements.
    /// One that reuses the latest gives it to the other client.
    async fn shares_sessions(
        &self,
        conn: &mut dyn Client,
        other: &mut dyn Client,
        may_pin: bool,
    ) -> Result<bool, sqlx::Error> {
        if may_pin {
            conn.run("SET fence.probe = on").await?;
        }
        let first = backend(conn).await?;
        // On a full pooler, one round can get the same backend each time.
        for _ in 0..4 {
            if backend(conn).await? != first {
                return Ok(true);
            }
            other.run("BEGIN ISOLATION LEVEL READ COMMITTED").await?;
            let is_shared = backend(other).await? == first || backend(conn).await? != first;
            other.run("ROLLBACK").await?;
            if is_shared {
                return Ok(true);
            }
        }
        Ok(false)
    }

    async fn statement_name(&self, conn: &mut Conn) -> Result<StatementName, sqlx::Error> {
        let conn = conn.typed::<Self>();
        let sql = "SELECT min(name) FROM pg_prepared_statements WHERE statement = current_query()";
        let name: Option<String> = match sqlx::query_scalar(sql).fetch_one(&mut *conn).await {
            Err(error) if is_unprepared(&error) => return Ok(StatementName::OfSqlx),
            name => name?,
        };
        conn.clear_cached_statements().await?;
        Ok(match name {
            Some(name) if name.starts_with("sqlx") => StatementName::OfSqlx,
            Some(name) if name.starts_with("PGBOUNCER_") => StatementName::OfPgBouncer,
            _ => StatementName::Other,
        })
    }

    async fn session_command(
        &self,
        conn: &mut Conn,
        hooked: Option<&mut Conn>,
        id: u64,
    ) -> Result<Option<String>, sqlx::Error> {
        let conn = conn.typed::<Self>();
        let name = hook_name(id);
        // A role that the hook has set may not see the sessions of the login role.
        let sql = format!(
            "SET LOCAL ROLE NONE; DO 'BEGIN PERFORM pg_stat_clear_snapshot(); END'; \
             SELECT application_name, btrim(command, E'; \\t\\r\\n') FROM pg_stat_activity, \
                substring(query COLLATE \"C\", {}) command \
             WHERE command IS NOT NULL AND (starts_with(application_name, {}) \
                OR datname = current_database() AND query_start >= now() \
                    AND query COLLATE \"C\" ~* {})",
            text(SESSION_COMMAND),
            text(&name),
            text(RENAMED_HOOK)
        );
        let rows = conn.fetch_all(AssertSqlSafe(sql)).await?;
        // Only now, because this query replaces the hook's in `pg_stat_activity`.
        let renamed = match hooked {
            Some(hooked) => restore_name(hooked.typed::<Self>(), &name).await,
            None => None,
        };
        for row in rows {
            let found: &str = row.try_get(0)?;
            if found.starts_with(&name) || renamed.as_deref() == Some(found) {
                return row.try_get(1);
            }
        }
        Ok(None)
    }

    async fn changed_settings(&self, conn: &mut Conn) -> Result<Vec<String>, sqlx::Error> {
        let conn = conn.typed::<Self>();
        let sql = "SELECT name FROM pg_settings WHERE source = 'session' AND setting <> reset_val \
                   AND name NOT IN ('application_name', 'client_encoding', 'DateStyle', \
                    'IntervalStyle', 'standard_conforming_strings', 'TimeZone', \
                    'transaction_isolation', 'transaction_read_only')";
        conn.fetch_all(sql).await?.iter().map(|row| row.try_get(0)).collect()
    }

    async fn has_settings(&self, conn: &mut Conn) -> Result<bool, sqlx::Error> {
        let conn = conn.typed::<Self>();
        let read_only = conn.fetch_one(sqlx::raw_sql("SHOW default_transaction_read_only")).await?;
        Ok(read_only.try_get::<&str, _>(0)? == "on")
    }
}

/// Returns the `application_name` that the connection had, unless it does not respond in time.
async fn restore_name(conn: &mut PgConnection, name: &str) -> Option<String> {
    let sql = format!("SHOW application_name; SET application_name = {}", text(name));
    let rows = tokio::time::timeout(POOLER_PROBE_TIMEOUT, conn.fetch_all(AssertSqlSafe(sql))).await;
    rows.ok()?.ok()?.first()?.try_get(0).ok()
}

async fn backend(conn: &mut dyn Client) -> Result<Option<String>, sqlx::Error> {
    Ok(conn.run("SELECT pg_backend_pid()").await?.get(0)?.map(str::to_owned))
}

/// Runs a query on one connection while the other is inside a transaction. Returns `None` after a
/// timeout: both share a pooler's only connection, or the server is slow.
async fn query_beside(
    inside: &mut PgConnection,
    first: String,
    conn: &mut dyn Client,
    query: String,
) -> Result<Option<TextRow>, sqlx::Error> {
    let begin = format!("BEGIN ISOLATION LEVEL READ COMMITTED; {first}");
    inside.execute(AssertSqlSafe(begin)).await?;
    let found = tokio::time::timeout(POOLER_PROBE_TIMEOUT, conn.run(&query)).await;
    inside.execute("ROLLBACK").await?;
    found.ok().transpose()
}
