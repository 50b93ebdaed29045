//! What the fenced pool needs from the drivers of sqlx 0.8.

use std::{io, time::Duration};

use futures_util::future::{self, BoxFuture};
use sqlx08::{Connection, Database};

use super::{Client, server_error::ServerError};

type Options<D> = <<D as Database>::Connection as Connection>::Options;

/// A database of sqlx 0.8.
pub(crate) trait OldDatabase: Database<Connection: Client> {
    /// The same options for the database `name`.
    fn with_database(options: Options<Self>, name: &str) -> Options<Self>;

    /// As [`Connecting::keeps_session`](super::Connecting), for the options of sqlx 0.8.
    fn keeps_session(
        _options: Options<Self>,
        _other: &mut dyn Client,
        _timeout: Duration,
    ) -> BoxFuture<'_, sqlx::Result<bool>> {
        Box::pin(future::ok(true))
    }
}

#[cfg(feature = "sqlx08-mysql")]
impl OldDatabase for sqlx08::MySql {
    fn with_database(options: Options<Self>, name: &str) -> Options<Self> {
        options.database(name)
    }
}

#[cfg(feature = "sqlx08")]
impl OldDatabase for sqlx08::Postgres {
    fn with_database(options: Options<Self>, name: &str) -> Options<Self> {
        options.database(name)
    }

    /// A notification reaches an idle client only if that client still has its server session.
    fn keeps_session(
        options: Options<Self>,
        other: &mut dyn Client,
        timeout: Duration,
    ) -> BoxFuture<'_, sqlx::Result<bool>> {
        use sqlx08::postgres::{PgListener, PgPoolOptions};

        Box::pin(async move {
            let channel = format!("fence_probe_{:016x}", fastrand::u64(..));
            let pool = PgPoolOptions::new().max_connections(1).connect_lazy_with(options);
            let mut listener = PgListener::connect_with(&pool).await.map_err(to_own_error)?;
            listener.listen(&channel).await.map_err(to_own_error)?;
            other.run(&format!("NOTIFY {channel}")).await?;
            let received = tokio::time::timeout(timeout, listener.recv()).await;
            drop(listener);
            pool.close().await;
            Ok(received.ok().transpose().map_err(to_own_error)?.is_some())
        })
    }
}

/// The same error in sqlx 0.9, as far as fence and its users classify it.
pub(crate) fn to_own_error(error: sqlx08::Error) -> sqlx::Error {
    match error {
        sqlx08::Error::Database(response) => {
            let code = response.code().unwrap_or_default().into_owned();
            ServerError { code, message: response.message().to_owned() }.into()
        }
        sqlx08::Error::Configuration(cause) => sqlx::Error::Configuration(cause),
        sqlx08::Error::Io(cause) => sqlx::Error::Io(cause),
        sqlx08::Error::Tls(cause) => sqlx::Error::Tls(cause),
        sqlx08::Error::PoolTimedOut => sqlx::Error::PoolTimedOut,
        other => sqlx::Error::Protocol(other.to_string()),
    }
}

/// The error of a pool's hook, which sqlx 0.8 only logs.
pub(crate) fn from_own_error(error: sqlx::Error) -> sqlx08::Error {
    sqlx08::Error::Io(io::Error::other(error))
}

/// Lets a job or a closure of `ctx.on` return sqlx 0.8's `Result`. Needs the feature `sqlx08` or
/// `sqlx08-mysql`.
impl From<crate::base::error::Error> for sqlx08::Error {
    fn from(error: crate::base::error::Error) -> Self {
        Self::Io(io::Error::other(error))
    }
}
