//! Connect options and session settings on SQLite.

use std::{sync::Arc, time::Duration};

use sqlx::{
    AssertSqlSafe, ConnectOptions, Executor, Row, SqliteConnection, sqlite::SqliteConnectOptions,
};

use super::{
    super::{Purpose, SessionSettings, Sessions},
    Hooks, Lite,
    writers::Turn,
};
use crate::{
    error::{Error, ErrorKind},
    limits::{BUSY_TIMEOUT, CONTENTION_TIMEOUT, KEEPER_BUSY_TIMEOUT},
};

/// The state of a connection.
#[derive(Default)]
pub struct Session {
    pub(super) hooks: Arc<Hooks>,
    /// Of the open fenced transaction.
    pub(super) turn: Turn,
    /// Only for renewal: how long it waits for its turn, whatever its `busy_timeout` is.
    pub(super) patience: Option<Duration>,
}

impl Sessions for Lite {
    const MAKE_READ_ONLY: &'static str = "PRAGMA query_only = on";

    /// Connections that share a cache wait for one another without a timeout: `ctx.check` would
    /// wait for the fenced transaction in which it is called.
    fn check_options(options: &SqliteConnectOptions) -> Result<(), Error> {
        // sqlx panics on a file name that makes no URL.
        let url = options.clone().filename("file").to_url_lossy();
        if url.query_pairs().any(|(name, value)| name == "cache" && value == "shared") {
            return Err(Error::new(
                ErrorKind::Config,
                "the connections share a cache (`shared_cache(true)`, `cache=shared`), so a job \
                 would deadlock. Remove that option, and use journal mode WAL for concurrent reads",
            ));
        }
        Ok(())
    }

    fn options(options: SqliteConnectOptions, purpose: Purpose) -> SqliteConnectOptions {
        match purpose {
            Purpose::Setup => options,
            _ => options.create_if_missing(false),
        }
    }

    fn address(options: &SqliteConnectOptions) -> String {
        format!("file {:?}", options.get_filename())
    }

    async fn prepare(conn: &mut SqliteConnection, purpose: Purpose) -> Result<(), sqlx::Error> {
        if let Purpose::Leases | Purpose::Renewal = purpose {
            // Results are read by column name.
            conn.execute("PRAGMA short_column_names = 1; PRAGMA full_column_names = 0").await?;
        }
        let current: u32 =
            conn.fetch_one(sqlx::raw_sql("PRAGMA busy_timeout")).await?.try_get(0)?;
        let busy = match purpose {
            Purpose::Renewal => KEEPER_BUSY_TIMEOUT.as_millis(),
            _ if u128::from(current) > BUSY_TIMEOUT.as_millis() => BUSY_TIMEOUT.as_millis(),
            _ => return Ok(()),
        };
        conn.execute(AssertSqlSafe(format!("PRAGMA busy_timeout = {busy}"))).await.map(drop)
    }

    fn own_session(purpose: Purpose, _: bool) -> Session {
        let patience = matches!(purpose, Purpose::Renewal).then_some(CONTENTION_TIMEOUT);
        Session { patience, ..Session::default() }
    }

    async fn start_session(
        conn: &mut SqliteConnection,
        _: &SessionSettings,
    ) -> Result<Session, sqlx::Error> {
        Ok(Session { hooks: Hooks::install(conn).await?, ..Session::default() })
    }

    async fn resume_session(
        conn: &mut SqliteConnection,
        session: &mut Session,
        settings: &SessionSettings,
    ) -> Result<(), sqlx::Error> {
        Self::prepare(conn, Purpose::Jobs(*settings)).await?;
        session.hooks = Hooks::install(conn).await?;
        Ok(())
    }
}
