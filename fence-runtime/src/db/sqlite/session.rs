//! Connect options and session settings on SQLite.

use async_trait::async_trait;
use std::{sync::Arc, time::Duration};

use sqlx::{AssertSqlSafe, ConnectOptions, Executor, Row, sqlite::SqliteConnectOptions};

use super::{
    super::{Conn, Connecting, Purpose, SessionSettings, SessionState, Sessions},
    Hooks, Lite,
    writers::Turn,
};
use crate::base::{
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

impl SessionState for Session {}

impl Connecting for Lite {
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
}

#[async_trait]
impl Sessions for Lite {
    fn make_read_only(&self) -> &'static str {
        "PRAGMA query_only = on"
    }

    async fn prepare(&self, conn: &mut Conn, purpose: Purpose) -> Result<(), sqlx::Error> {
        let conn = conn.typed::<Self>();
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

    fn own_session(&self, purpose: Purpose, _: bool) -> Box<dyn SessionState> {
        let patience = matches!(purpose, Purpose::Renewal).then_some(CONTENTION_TIMEOUT);
        Box::new(Session { patience, ..Session::default() })
    }

    async fn start_session(
        &self,
        conn: &mut Conn,
        _: &SessionSettings,
    ) -> Result<Box<dyn SessionState>, sqlx::Error> {
        let conn = conn.typed::<Self>();
        Ok(Box::new(Session { hooks: Hooks::install(conn).await?, ..Session::default() }))
    }

    async fn resume_session(
        &self,
        conn: &mut Conn,
        session: &mut dyn SessionState,
        settings: &SessionSettings,
    ) -> Result<bool, sqlx::Error> {
        let conn = conn.typed::<Self>();
        let session = session.typed::<Self>();
        self.prepare(conn, Purpose::Jobs(*settings)).await?;
        session.hooks = Hooks::install(conn).await?;
        Ok(true)
    }
}
