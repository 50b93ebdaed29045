//! Queries by which `build` finds out where a connection leads.

use async_trait::async_trait;

use super::{Client, Conn, Isolation, SessionSettings, Sql, Tables, fetch};
use crate::base::error::Error;

/// An empty table that is created before a new lease table. It tells that table from those of
/// formats 1 and 2, which were placed without the pool's `after_connect` hook.
pub(super) const HOME: &str = "fenced_job_home";

/// A schema in which a session looks for tables.
#[derive(Clone, Debug)]
pub struct Place {
    pub(crate) schema: String,
    pub(crate) has_leases: bool,
    /// It has the table [`HOME`].
    pub(crate) is_marked: bool,
}

/// The name under which the server knows a prepared statement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StatementName {
    /// sqlx's own. Every sqlx client uses the same names, so they collide in a shared session.
    OfSqlx,
    /// PgBouncer renames statements in transaction mode, and never in session mode.
    OfPgBouncer,
    /// Without a statement cache, sqlx names no statement.
    Other,
}

/// Inspects connections.
#[async_trait]
pub trait Probe: Sql {
    /// Can a pooler between the fence and the server be detected?
    fn has_poolers(&self) -> bool {
        false
    }
    /// Selects the session's default isolation `level`, if the database has several.
    fn select_isolation(&self) -> Option<&'static str> {
        None
    }
    /// Selects the server's `version`, if other engines speak its protocol.
    fn select_version(&self) -> Option<&'static str> {
        None
    }
    /// Selects the session's database, if `is_elsewhere` compares only servers.
    fn select_database(&self) -> Option<&'static str> {
        None
    }

    /// Whether the pool's `after_connect` hook has left a transaction open on this new connection.
    async fn is_in_transaction(&self, conn: &mut Conn) -> sqlx::Result<bool>;

    /// The tables, on a database without schemas.
    async fn only_place(
        &self,
        _conn: &mut Conn,
        _schema: Option<&str>,
        _prefix: &str,
    ) -> Result<Option<Tables>, Error> {
        Ok(None)
    }

    /// `schema` if it is given, else the session's search path, current schema first. If the
    /// connection `is_pooled`, the default path: the session may have another client's.
    async fn places(
        &self,
        _conn: &mut Conn,
        _is_pooled: bool,
        _schema: Option<&str>,
        _prefix: &str,
    ) -> Result<Vec<Place>, sqlx::Error> {
        Ok(Vec::new())
    }

    /// If the schema has the table [`HOME`], repeats that mark on the lease table, because a user
    /// may see only one of the two.
    async fn mark_leases(&self, _conn: &mut Conn, _tables: &Tables) -> Result<(), sqlx::Error> {
        Ok(())
    }

    /// Which settings the server supports for job connections.
    async fn session_settings(&self, _conn: &mut Conn) -> Result<SessionSettings, sqlx::Error> {
        Ok(SessionSettings::default())
    }

    /// Does the second connection reach another database than the first?
    async fn is_elsewhere(
        &self,
        conn: &mut Conn,
        other: &mut dyn Client,
    ) -> Result<bool, sqlx::Error>;

    /// Do two connections show a pooler in transaction mode? Harms none of its other clients. With
    /// `may_pin`, a pooler that pins a session at its first SET counts as one in session mode.
    async fn shares_sessions(
        &self,
        _conn: &mut dyn Client,
        _other: &mut dyn Client,
        _may_pin: bool,
    ) -> Result<bool, sqlx::Error> {
        Ok(false)
    }

    /// How the server names a statement that sqlx prepares. Runs in a transaction.
    async fn statement_name(&self, _conn: &mut Conn) -> Result<StatementName, sqlx::Error> {
        Ok(StatementName::Other)
    }

    /// The command with which the last statement of [`Purpose::Hooks`](super::Purpose::Hooks) has
    /// changed its session, if any. With `hooked`, it also finds a hook that has renamed that
    /// connection, and restores the name.
    async fn session_command(
        &self,
        _conn: &mut Conn,
        _hooked: Option<&mut Conn>,
        _id: u64,
    ) -> Result<Option<String>, sqlx::Error> {
        Ok(None)
    }

    /// What clients have set in this server session, unless the pooler keeps it for each client.
    async fn changed_settings(&self, _conn: &mut Conn) -> Result<Vec<String>, sqlx::Error> {
        Ok(Vec::new())
    }

    /// Have the settings of a job connection reached the server?
    async fn has_settings(&self, _conn: &mut Conn) -> Result<bool, sqlx::Error> {
        Ok(true)
    }
}

#[derive(Default)]
pub(crate) struct DefaultIsolation {
    /// The level of a transaction that sets none. One that fence lacks counts as READ COMMITTED.
    pub(crate) level: Isolation,
    /// Above READ COMMITTED, the fencing check would also lock a gap of the index.
    pub(crate) locks_gaps: bool,
}

pub(crate) async fn default_isolation(conn: &mut Conn) -> sqlx::Result<DefaultIsolation> {
    let Some(sql) = conn.dialect().select_isolation() else {
        return Ok(DefaultIsolation::default());
    };
    let rows = fetch(conn, sql).await?;
    let row = rows.first().ok_or(sqlx::Error::RowNotFound)?;
    let level = row.text("level")?.replace('-', " ");
    let mut stricter = [Isolation::RepeatableRead, Isolation::Serializable].into_iter();
    let level = stricter.find(|it| it.level().eq_ignore_ascii_case(&level)).unwrap_or_default();
    Ok(DefaultIsolation { level, locks_gaps: row.has("locks_gaps") })
}

/// Do two connections have the same server and the same current database?
#[cfg(any(feature = "sqlx08", feature = "sqlx08-mysql"))]
pub(crate) async fn is_same_database(
    conn: &mut Conn,
    other: &mut dyn Client,
) -> sqlx::Result<bool> {
    let dialect = conn.dialect();
    if let Some(sql) = dialect.select_database() {
        let own = conn.run(sql).await?;
        if own.get(0)? != other.run(sql).await?.get(0)? {
            return Ok(false);
        }
    }
    Ok(!dialect.is_elsewhere(conn, other).await?)
}

/// Has any lease been acquired or paused in these tables?
pub(crate) async fn is_used(conn: &mut Conn, tables: &Tables) -> Result<bool, sqlx::Error> {
    let sql = format!("SELECT 1 FROM {} LIMIT 1", tables.leases());
    Ok(!fetch(conn, &sql).await?.is_empty())
}

/// Tries to create the table [`HOME`]. The caller looks for it afterwards, because a statement
/// also fails when another replica runs it at the same moment.
pub(crate) async fn mark_home(conn: &mut Conn, tables: &Tables, create_schema: bool) {
    if create_schema {
        let _ = tables.dialect.create_schema(conn, tables).await;
    }
    let table = format!("CREATE TABLE IF NOT EXISTS {} (id int PRIMARY KEY)", tables.name(HOME));
    let _ = fetch(conn, &table).await;
}
