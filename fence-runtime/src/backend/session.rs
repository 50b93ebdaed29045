//! Connect options and session settings of the fence's own connections.

use std::{fmt, future::Future, time::Duration};

use sqlx::{AssertSqlSafe, Connection, Executor, SqlSafeStr};

use super::{Conn, Driver, Options, hidden_sqlx};
use crate::error::Error;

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
    pub(crate) pooler: Pooler,
}

/// Connect options that neither require TLS nor turn it off.
pub struct OptionalTls<'a> {
    pub(crate) host: &'a str,
    /// The URL's parameter that turns TLS off.
    pub(crate) turn_off: &'static str,
}

/// Sets up connections.
pub trait Sessions: Driver {
    /// Makes a session reject writes.
    const MAKE_READ_ONLY: &'static str;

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

    /// Overrides settings of the server or the pool's hook that fence's own SQL cannot work with.
    fn prepare(
        _conn: &mut Conn<Self>,
        _purpose: Purpose,
    ) -> impl Future<Output = Result<(), sqlx::Error>> + Send {
        async { Ok(()) }
    }

    /// The state of a new connection for lease queries or renewals. Unless it `is_direct`, a pooler
    /// may give each of its transactions another server session.
    fn own_session(_purpose: Purpose, _is_direct: bool) -> Self::Session {
        Self::Session::default()
    }
    /// Makes a new job connection read-only outside fenced transactions.
    fn start_session(
        conn: &mut Conn<Self>,
        settings: &SessionSettings,
    ) -> impl Future<Output = Result<Self::Session, sqlx::Error>> + Send;

    /// Restores that state before the next transaction. The pool's hooks may have changed the
    /// session, or replaced the connection.
    fn resume_session(
        conn: &mut Conn<Self>,
        session: &mut Self::Session,
        settings: &SessionSettings,
    ) -> impl Future<Output = Result<(), sqlx::Error>> + Send;

    /// When to close an idle connection that the server would otherwise abort.
    fn idle_timeout(_session: &Self::Session) -> Option<Duration> {
        None
    }

    /// The server takes no connections yet, as during its recovery.
    fn is_starting(_error: &sqlx::Error) -> bool {
        false
    }
    /// The server, the database or the user has no connection left.
    fn is_full(_error: &sqlx::Error) -> bool {
        false
    }

    /// The server rejected one of fence's statements because it is read-only.
    fn is_read_only(_error: &sqlx::Error) -> bool {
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
    conn: &mut Conn<P>,
    settings: String,
) -> Result<(), sqlx::Error> {
    let sql = AssertSqlSafe(format!("{settings}; START TRANSACTION")).into_sql_str();
    // Dropping the transaction would lower the count again.
    std::mem::forget(conn.begin_with(sql).await?);
    P::executor(conn).execute("COMMIT").await?;
    expect_depth::<P>(conn, 1)
}

/// Has [`start_inside`] run on this connection?
pub(super) fn is_started<P: Driver>(conn: &Conn<P>) -> bool {
    hidden_sqlx::depth(conn) == 1
}

/// Checks that sqlx counts nested transactions as fence expects: `sqlx-core` is exempt from semver.
pub(crate) async fn check_depth<P: Driver>(conn: &mut Conn<P>) -> Result<(), sqlx::Error> {
    expect_depth::<P>(conn, 0)?;
    let mut outer = conn.begin().await?;
    expect_depth::<P>(&outer, 1)?;
    let inner = outer.begin().await?;
    expect_depth::<P>(&inner, 2)?;
    inner.rollback().await?;
    expect_depth::<P>(&outer, 1)?;
    outer.rollback().await?;
    expect_depth::<P>(conn, 0)
}

fn expect_depth<P: Driver>(conn: &Conn<P>, expected: usize) -> Result<(), sqlx::Error> {
    let found = hidden_sqlx::depth(conn);
    if found == expected {
        return Ok(());
    }
    let message = format!(
        "sqlx reports transaction depth {found} instead of {expected}; leave no transaction open \
         in the pool's hooks. After an update of sqlx, update fence or return to sqlx 0.9.1"
    );
    Err(sqlx::Error::Configuration(message.into()))
}
