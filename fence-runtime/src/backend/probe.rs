//! Queries by which `build` finds out where a connection leads.

use std::{future::Future, time::Duration};

use sqlx::{AssertSqlSafe, Executor};

use super::{Client, Conn, Driver, Isolation, Migrations, Options, SessionSettings, Tables, fetch};
use crate::error::Error;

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
pub trait Probe: Driver {
    /// Can a pooler between the fence and the server be detected?
    const HAS_POOLERS: bool = false;
    /// Selects the session's default isolation `level`, if the database has several.
    const DEFAULT_ISOLATION: Option<&'static str> = None;
    /// Selects the server's `version`, if other engines speak its protocol.
    const VERSION: Option<&'static str> = None;
    /// Selects the session's database, if `is_elsewhere` compares only servers.
    const CURRENT_DATABASE: Option<&'static str> = None;

    /// The tables, on a database without schemas.
    fn only_place(
        _conn: &mut Conn<Self>,
        _schema: Option<&str>,
        _prefix: &str,
    ) -> impl Future<Output = Result<Option<Tables>, Error>> + Send {
        async { Ok(None) }
    }

    /// `schema` if it is given, else the session's search path, current schema first. If the
    /// connection `is_pooled`, the default path: the session may have another client's.
    fn places(
        _conn: &mut Conn<Self>,
        _is_pooled: bool,
        _schema: Option<&str>,
        _prefix: &str,
    ) -> impl Future<Output = Result<Vec<Place>, sqlx::Error>> + Send {
        async { Ok(Vec::new()) }
    }

    /// If the schema has the table [`HOME`], repeats that mark on the lease table, because a user
    /// may see only one of the two.
    fn mark_leases(
        _conn: &mut Conn<Self>,
        _tables: &Tables,
    ) -> impl Future<Output = Result<(), sqlx::Error>> + Send {
        async { Ok(()) }
    }

    /// Which settings the server supports for job connections.
    fn session_settings(
        _conn: &mut Conn<Self>,
    ) -> impl Future<Output = Result<SessionSettings, sqlx::Error>> + Send {
        async { Ok(SessionSettings::default()) }
    }

    /// Does the second connection reach another database than the first?
    fn is_elsewhere(
        conn: &mut Conn<Self>,
        other: &mut dyn Client,
    ) -> impl Future<Output = Result<bool, sqlx::Error>> + Send;

    /// Do two connections show a pooler in transaction mode? Harms none of its other clients. With
    /// `may_pin`, a pooler that pins a session at its first SET counts as one in session mode.
    fn shares_sessions(
        _conn: &mut dyn Client,
        _other: &mut dyn Client,
        _may_pin: bool,
    ) -> impl Future<Output = Result<bool, sqlx::Error>> + Send {
        async { Ok(false) }
    }

    /// Does a connection with these options prove, within `timeout`, that it keeps its server
    /// session between transactions?
    fn keeps_session(
        _options: Options<Self::Db>,
        _other: &mut Conn<Self>,
        _timeout: Duration,
    ) -> impl Future<Output = Result<bool, sqlx::Error>> + Send {
        async { Ok(true) }
    }

    /// How the server names a statement that sqlx prepares. Runs in a transaction.
    fn statement_name(
        _conn: &mut Conn<Self>,
    ) -> impl Future<Output = Result<StatementName, sqlx::Error>> + Send {
        async { Ok(StatementName::Other) }
    }

    /// The command with which the last statement of [`Purpose::Hooks`](super::Purpose::Hooks) has
    /// changed its session, if any. With `hooked`, it also finds a hook that has renamed that
    /// connection, and restores the name.
    fn session_command(
        _conn: &mut Conn<Self>,
        _hooked: Option<&mut Conn<Self>>,
        _id: u64,
    ) -> impl Future<Output = Result<Option<String>, sqlx::Error>> + Send {
        async { Ok(None) }
    }

    /// What clients have set in this server session, unless the pooler keeps it for each client.
    fn changed_settings(
        _conn: &mut Conn<Self>,
    ) -> impl Future<Output = Result<Vec<String>, sqlx::Error>> + Send {
        async { Ok(Vec::new()) }
    }

    /// Have the settings of a job connection reached the server?
    fn has_settings(
        _conn: &mut Conn<Self>,
    ) -> impl Future<Output = Result<bool, sqlx::Error>> + Send {
        async { Ok(true) }
    }
}

#[derive(Default)]
pub(crate) struct DefaultIsolation {
    /// The level of a transaction that sets none. One that fence lacks counts as READ COMMITTED.
    pub(crate) level: Isolation,
    /// Above READ COMMITTED, the fencing check would also lock a gap of the index.
    pub(crate) locks_gaps: bool,
}

pub(crate) async fn default_isolation<P: Probe>(
    conn: &mut Conn<P>,
) -> sqlx::Result<DefaultIsolation> {
    let Some(sql) = P::DEFAULT_ISOLATION else { return Ok(DefaultIsolation::default()) };
    let rows = fetch::<P>(conn, sql).await?;
    let row = rows.first().ok_or(sqlx::Error::RowNotFound)?;
    let level = row.text("level")?.replace('-', " ");
    let mut stricter = [Isolation::RepeatableRead, Isolation::Serializable].into_iter();
    let level = stricter.find(|it| it.level().eq_ignore_ascii_case(&level)).unwrap_or_default();
    Ok(DefaultIsolation { level, locks_gaps: row.has("locks_gaps") })
}

/// Do two connections have the same server and the same current database?
#[cfg(any(feature = "sqlx08", feature = "sqlx08-mysql"))]
pub(crate) async fn is_same_database<P: Probe>(
    conn: &mut Conn<P>,
    other: &mut dyn Client,
) -> sqlx::Result<bool> {
    if let Some(sql) = P::CURRENT_DATABASE {
        let own = P::client(conn).run(sql).await?;
        if own.get(0)? != other.run(sql).await?.get(0)? {
            return Ok(false);
        }
    }
    Ok(!P::is_elsewhere(conn, other).await?)
}

/// Has any lease been acquired or paused in these tables?
pub(crate) async fn is_used<P: Driver>(
    conn: &mut Conn<P>,
    tables: &Tables,
) -> Result<bool, sqlx::Error> {
    let sql = AssertSqlSafe(format!("SELECT 1 FROM {} LIMIT 1", tables.leases()));
    Ok(!P::executor(conn).fetch_all(sqlx::raw_sql(sql)).await?.is_empty())
}

/// Tries to create the table [`HOME`]. The caller looks for it afterwards, because a statement
/// also fails when another replica runs it at the same moment.
pub(crate) async fn mark_home<P: Migrations>(
    conn: &mut Conn<P>,
    tables: &Tables,
    create_schema: bool,
) {
    if create_schema {
        let _ = P::create_schema(conn, tables).await;
    }
    let table = format!("CREATE TABLE IF NOT EXISTS {} (id int PRIMARY KEY)", tables.name(HOME));
    let _ = fetch::<P>(conn, &table).await;
}
