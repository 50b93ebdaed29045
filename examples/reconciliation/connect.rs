//! Parses `--database-url` and connects. Messages never contain the URL: it may hold a password.

use std::{path::PathBuf, time::Duration};

use anyhow::{Context as _, bail, ensure};
use fence_runtime::{Backend, Fence, FenceBuilder, Isolation};
use sqlx::{ConnectOptions as _, Connection, MySql, Pool, Postgres, Sqlite, pool::PoolOptions};

use crate::job::protections;

pub(crate) type Options<DB> = <<DB as sqlx::Database>::Connection as Connection>::Options;

#[derive(Clone, serde::Serialize, serde::Deserialize)]
pub(crate) enum Address {
    TemporaryFile(PathBuf),
    Url(String),
}

pub(crate) enum Database {
    MySql(Options<MySql>),
    Postgres(Options<Postgres>),
    Sqlite(Options<Sqlite>),
}

impl Address {
    pub(crate) fn parse(&self) -> anyhow::Result<Database> {
        const INVALID: &str = "the database URL is invalid";
        const FIX: &str =
            "Use sqlite://FILE, postgres://USER@HOST/DATABASE or mysql://USER@HOST/DATABASE";
        let sqlite = |options: Options<Sqlite>| Database::Sqlite(options.create_if_missing(true));
        let url = match self {
            Self::TemporaryFile(file) => {
                return Ok(sqlite(Options::<Sqlite>::new().filename(file)));
            }
            Self::Url(url) => url,
        };
        Ok(match url.split_once(':') {
            Some(("postgres" | "postgresql", _)) => {
                Database::Postgres(url.parse().context(INVALID)?)
            }
            Some(("mysql" | "mariadb", _)) => Database::MySql(url.parse().context(INVALID)?),
            Some(("sqlite", rest)) => {
                let file = rest.trim_start_matches("//").split('?').next();
                let in_memory =
                    matches!(file, Some("" | ":memory:")) || rest.contains("mode=memory");
                ensure!(!in_memory, "the example needs a SQLite file. Use sqlite://FILE");
                sqlite(url.parse().context(INVALID)?)
            }
            Some((other, _)) => bail!("the database URL has the unknown scheme {other:?}. {FIX}"),
            None => bail!("the database URL has no scheme. {FIX}"),
        })
    }
}

impl Database {
    pub(crate) fn location(&self) -> String {
        let (host, port, name) = match self {
            Self::Sqlite(o) => return o.get_filename().display().to_string(),
            Self::MySql(o) => (o.get_host(), o.get_port(), o.get_database()),
            Self::Postgres(o) => (o.get_host(), o.get_port(), o.get_database()),
        };
        format!("{host}:{port}/{}", name.unwrap_or_default())
    }
}

pub(crate) async fn pool<DB: Backend>(options: Options<DB>) -> anyhow::Result<Pool<DB>> {
    const TIMEOUT: Duration = Duration::from_secs(10);
    // A pool retries until its timeout. A direct connection reports a mistyped URL immediately.
    let probe = tokio::time::timeout(TIMEOUT, options.connect()).await;
    probe.context("connecting timed out")??.close().await?;
    let pool = PoolOptions::new().max_connections(4).acquire_timeout(TIMEOUT);
    Ok(pool.connect_lazy_with(options))
}

pub(crate) fn builder<DB: Backend>(pool: Pool<DB>, holder: &str) -> FenceBuilder<DB> {
    let [runs, differences] = protections();
    let holder = format!("{holder}, pid {}", std::process::id());
    // The job's SQL is written for this level, whatever the server's default is.
    let builder = Fence::builder(pool).isolation(Isolation::ReadCommitted);
    builder.holder(holder).protect(runs).protect(differences)
}
