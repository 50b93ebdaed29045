//! Connect options and session settings of the fence's own connections.

use async_trait::async_trait;
use std::{any::Any, fmt, time::Duration};

use sqlx::{AssertSqlSafe, Connection, Executor, SqlSafeStr};

use super::{
    Conn, Driver, ONE_DATABASE, Options, Sql, TypedConn, distribution::CommitId, hidden_sqlx,
};
use crate::base::error::Error;

/// What a connection is for.
#[derive(Clone, Copy, Debug)]
pub enum Purpose {
    /// The checks and migrations of `build`.
    Setup,
    /// The renewal thread, whose statements must not wait for long.
    Renewal,
    /// Lease queries, in which only fence's SQL runs.
    Leases,
    /// Fenced transactions and reads. Unless it goes through a transaction pooler, the session
    /// cannot write outside a fenced transaction.
    Jobs(SessionSettings),
    /// Runs the pool's hooks under this random ID, by which another connection finds their SQL.
    Hooks(u64),
    /// The service's own queries through `Fence::read_only_pool`.
    ReadOnly(SessionSettings),
    /// The service's own queries through `FenceCtx::fenced_pool`.
    FencedPool,
}

/// What is between the fence and a PostgreSQL server.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Pooler {
    #[default]
    None,
    /// It does not pass start-up options, so the settings are made with `SET`.
    Session,
    /// Each transaction may get another server session, so nothing may stay in one.
    Transaction,
}

/// The settings of job connections.
#[derive(Clone, Copy, Debug, Default)]
pub struct SessionSettings {
    /// The default idle timeout of a fenced transaction.
    pub(crate) idle_limit: Duration,
    /// The server can check during a statement whether its client is still connected.
    pub(crate) checks_clients: bool,
    /// The server can end a connection whose client has stopped reading.
    pub(crate) ends_stalled_clients: bool,
    /// The server counts a row that a write has matched but not changed. Only MySQL may not.
    pub(crate) has_found_rows: bool,
    pub(crate) pooler: Pooler,
}

/// Connect options that neither require TLS nor turn it off.
pub struct OptionalTls<'a> {
    pub(crate) host: &'a str,
    /// The URL's parameter that turns TLS off.
    pub(crate) turn_off: &'static str,
}

/// Reads and adapts the connect options of a driver.
#[async_trait]
pub trait Connecting: Driver {
    /// Rejects connect options with which a job would not work.
    fn check_options(_options: &Options<Self::Db>) -> Result<(), Error> {
        Ok(())
    }

    /// Adapts the pool's connect options.
    fn options(options: Options<Self::Db>, purpose: Purpose) -> Options<Self::Db>;

    /// Where these options lead, for an error message.
    fn address(options: &Options<Self::Db>) -> String;

    /// `None` if the options decide about TLS, or need none.
    fn optional_tls(_options: &Options<Self::Db>) -> Option<OptionalTls<'_>> {
        None
    }

    /// The same options for the database `name`.
    fn with_database(options: Options<Self::Db>, _name: &str) -> Options<Self::Db> {
        options
    }

    /// Does a connection with these options prove, within `timeout`, that it keeps its server
    /// session between transactions?
    async fn keeps_session(
        _options: &Options<Self::Db>,
        _other: &mut Conn,
        _timeout: Duration,
    ) -> Result<bool, sqlx::Error> {
        Ok(true)
    }
}

/// What fence keeps beside a connection, for as long as the connection lives.
pub trait SessionState: Any + Send + Sync {
    /// When to close an idle connection that the server would otherwise abort.
    fn idle_timeout(&self) -> Option<Duration> {
        None
    }

    /// Whether a job's write after the end of its transaction would be committed.
    fn can_write_outside(&self) -> bool {
        false
    }

    /// The open fenced transaction of this session.
    fn commit_id(&self) -> CommitId {
        CommitId::Transaction(0)
    }
}

impl dyn SessionState {
    pub(super) fn typed<P: Driver>(&mut self) -> &mut P::Session {
        (self as &mut dyn Any).downcast_mut().expect(ONE_DATABASE)
    }
}

/// Sets up connections.
#[async_trait]
pub trait Sessions: Sql {
    /// Makes a session reject writes.
    fn make_read_only(&self) -> &'static str;

    /// Overrides settings of the server or the pool's hook that fence's own SQL cannot work with.
    async fn prepare(&self, _conn: &mut Conn, _purpose: Purpose) -> Result<(), sqlx::Error> {
        Ok(())
    }

    /// The state of a new connection for lease queries or renewals. Unless it `is_direct`, a pooler
    /// may give each of its transactions another server session.
    fn own_session(&self, purpose: Purpose, is_direct: bool) -> Box<dyn SessionState>;
    /// Makes a new job connection read-only outside fenced transactions.
    async fn start_session(
        &self,
        conn: &mut Conn,
        settings: &SessionSettings,
    ) -> Result<Box<dyn SessionState>, sqlx::Error>;

    /// SQL that undoes that for the pool's hooks. After it and a commit through sqlx, the session
    /// is writable, and sqlx counts no transaction. `None`: hooks can see neither.
    fn suspend_session(&self, _session: &mut dyn SessionState) -> Option<String> {
        None
    }

    /// Restores that state before the next transaction. The pool's hooks may have changed the
    /// session. False: it had to start again, because it was suspended or its connection replaced.
    async fn resume_session(
        &self,
        conn: &mut Conn,
        session: &mut dyn SessionState,
        settings: &SessionSettings,
    ) -> Result<bool, sqlx::Error>;

    /// The server takes no connections yet, as during its recovery.
    fn is_starting(&self, _error: &sqlx::Error) -> bool {
        false
    }
    /// The server, the database or the user has no connection left.
    fn is_full(&self, _error: &sqlx::Error) -> bool {
        false
    }

    /// The server rejected one of fence's statements because it is read-only.
    fn is_read_only(&self, _error: &sqlx::Error) -> bool {
        false
    }
}

/// The server of a connection is not the current primary.
#[derive(Debug)]
pub(crate) enum WrongServer {
    ReadOnly,
    /// It has not seen this run acquire its lease.
    Behind,
}

impl WrongServer {
    pub(super) fn check(is_read_only: bool, is_behind: bool) -> Result<(), sqlx::Error> {
        let wrong = match (is_read_only, is_behind) {
            (true, _) => Self::ReadOnly,
            (_, true) => Self::Behind,
            _ => return Ok(()),
        };
        Err(sqlx::Error::Configuration(Box::new(wrong)))
    }

    pub(crate) fn is(error: &sqlx::Error) -> bool {
        matches!(error, sqlx::Error::Configuration(cause) if cause.is::<Self>())
    }
}

impl fmt::Display for WrongServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::ReadOnly => "the server is a read-only standby; connect to the primary",
            Self::Behind => {
                "the server's lease table lacks this run's token, so its data may be stale; \
                 connect to the current primary"
            }
        })
    }
}

impl std::error::Error for WrongServer {}

/// Applies `settings` to a new connection, and has sqlx count one transaction on it for good. A
/// job's `begin()` is then a savepoint, and fence can send its own BEGIN and COMMIT messages.
pub(super) async fn start_inside<P: Driver>(
    conn: &mut TypedConn<P>,
    settings: String,
) -> Result<(), sqlx::Error> {
    let sql = AssertSqlSafe(format!("{settings}; START TRANSACTION")).into_sql_str();
    // Dropping the transaction would lower the count again.
    std::mem::forget(conn.begin_with(sql).await?);
    P::executor(conn).execute("COMMIT").await?;
    expect_depth(conn, 1)
}

/// Has [`start_inside`] run on this connection?
pub(super) fn is_started(conn: &impl Connection) -> bool {
    hidden_sqlx::depth(conn) == 1
}

/// Checks that sqlx counts nested transactions as fence expects: `sqlx-core` is exempt from semver.
pub(super) async fn check_depth(conn: &mut impl Connection) -> Result<(), sqlx::Error> {
    expect_depth(conn, 0)?;
    let mut outer = conn.begin().await?;
    expect_depth(&*outer, 1)?;
    let inner = outer.begin().await?;
    expect_depth(&*inner, 2)?;
    inner.rollback().await?;
    expect_depth(&*outer, 1)?;
    outer.rollback().await?;
    expect_depth(conn, 0)
}

fn expect_depth(conn: &impl Connection, expected: usize) -> Result<(), sqlx::Error> {
    let found = hidden_sqlx::depth(conn);
    if found == expected {
        return Ok(());
    }
    let message = format!(
        "sqlx reports transaction depth {found} instead of {expected}. After an update of sqlx, \
         update fence or return to sqlx 0.9.1"
    );
    Err(sqlx::Error::Configuration(message.into()))
}
