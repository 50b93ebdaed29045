//! Selects the database by its URL, so that the commands need not be generic over it.

use std::{env, io, sync::Arc, time::Duration};

use fence_runtime::{
    Admin, Backend, Error, Fence, FenceBuilder, Protect,
    admin::Diagnosis,
    migrate::{self, Step},
};
use sqlx::{
    ConnectOptions, Connection, MySql, Pool, Postgres, Sqlite,
    migrate::Migrate,
    pool::PoolOptions,
    sqlite::{SqliteConnectOptions, SqliteJournalMode},
};
use tokio::{sync::Mutex, time::timeout};

use crate::{
    args::{Global, Thresholds},
    database_url::{self, invalid_url, server},
    exit::{Exit, Failure, Result},
};

pub(crate) enum Any<P, M, S> {
    Postgres(P),
    MySql(M),
    Sqlite(S),
}

/// An [`Admin`] of any database.
pub(crate) type AnyAdmin = Admin<()>;

/// Evaluates an expression with the content of an [`Any`]. `map` wraps the result again.
macro_rules! each {
    (map $any:expr, $it:ident => $body:expr) => {
        match &$any {
            $crate::database::Any::Postgres($it) => $crate::database::Any::Postgres($body),
            $crate::database::Any::MySql($it) => $crate::database::Any::MySql($body),
            $crate::database::Any::Sqlite($it) => $crate::database::Any::Sqlite($body),
        }
    };
    ($any:expr, $it:ident => $body:expr) => {
        match &$any {
            $crate::database::Any::Postgres($it) => $body,
            $crate::database::Any::MySql($it) => $body,
            $crate::database::Any::Sqlite($it) => $body,
        }
    };
}

pub(crate) use each;

impl Thresholds {
    pub(crate) fn apply_to(&self, admin: &AnyAdmin) -> AnyAdmin {
        admin.with_grace_period(self.grace).with_hung_after(self.hung_after)
    }
}

/// Options of a [`FenceBuilder`].
#[derive(Clone, Default)]
pub(crate) struct Setup {
    pub(crate) migrate: bool,
    pub(crate) second_fence: bool,
    pub(crate) protect: Option<Protect>,
    pub(crate) unprotect: Option<Protect>,
}

type AnyPool = Any<Pool<Postgres>, Pool<MySql>, Pool<Sqlite>>;

/// Makes new connections read the certificate files again. sqlx reads them only once for each set
/// of connect options.
pub(crate) struct Certificates {
    pool: AnyPool,
    url: String,
    reloading: Mutex<()>,
}

impl Certificates {
    pub(crate) async fn reload(self: Arc<Self>) {
        let Ok(_only_one) = self.reloading.try_lock() else { return };
        match &self.pool {
            Any::Postgres(pool) => parse_again(pool, &self.url).await,
            Any::MySql(pool) => parse_again(pool, &self.url).await,
            Any::Sqlite(_) => {}
        }
    }
}

/// The old options stay unless the new ones work: a key or password file may be gone by now.
async fn parse_again<DB: Backend>(pool: &Pool<DB>, url: &str) {
    let Ok(options) = url.parse::<<DB::Connection as Connection>::Options>() else { return };
    let acquire_timeout = pool.options().get_acquire_timeout();
    if let Ok(Ok(conn)) = timeout(acquire_timeout, options.connect()).await {
        pool.set_connect_options(options);
        let _ = timeout(acquire_timeout, conn.close()).await;
    }
}

pub(crate) struct Database<'a> {
    pub(crate) pool: AnyPool,
    options: &'a Global,
}

impl<'a> Database<'a> {
    /// Does not connect yet.
    pub(crate) fn new(options: &'a Global, creates_file: bool) -> Result<Self> {
        let url = database_url::given(options.database_url.as_deref())?;
        let timeout = options.connect_timeout;
        let pool = match url.split_once(':').unwrap_or_default().0 {
            "postgres" | "postgresql" => Any::Postgres(server(url, timeout)?),
            "mysql" | "mariadb" => Any::MySql(server(url, timeout)?),
            "sqlite" => {
                let file: SqliteConnectOptions = url.parse().map_err(invalid_url)?;
                // Overrides `mode=rwc`, which a service's URL often has.
                let file = match creates_file && !file.get_filename().exists() {
                    true => file.create_if_missing(true).journal_mode(SqliteJournalMode::Wal),
                    false => file.create_if_missing(false),
                };
                Any::Sqlite(PoolOptions::new().acquire_timeout(timeout).connect_lazy_with(file))
            }
            _ => return Err(invalid_url("it must begin with postgres://, mysql:// or sqlite:")),
        };
        Ok(Self { pool, options })
    }

    pub(crate) fn is_mysql(&self) -> bool {
        matches!(self.pool, Any::MySql(_))
    }

    pub(crate) fn certificates(&self) -> Certificates {
        let pool = each!(map self.pool, pool => pool.clone());
        let url = self.options.database_url.clone().unwrap_or_default();
        Certificates { pool, url, reloading: Mutex::default() }
    }

    pub(crate) async fn admin(&self) -> Result<AnyAdmin> {
        self.try_admin().await.map_err(|error| self.explain(error))
    }

    /// The inner error is that of a server which is down, and may come back.
    pub(crate) async fn admin_unless_down(&self) -> Result<std::result::Result<AnyAdmin, String>> {
        match self.try_admin().await {
            Ok(admin) => Ok(Ok(admin)),
            Err(error)
                if error.as_sqlx().is_some_and(is_outage)
                    && !matches!(self.pool, Any::Sqlite(_)) =>
            {
                Ok(Err(error.to_string()))
            }
            Err(error) => Err(self.explain(error)),
        }
    }

    async fn try_admin(&self) -> std::result::Result<AnyAdmin, Error> {
        Ok(each!(self.pool, pool => {
            let mut builder = Admin::builder(pool.clone()).table_prefix(self.prefix());
            if let Some(schema) = &self.options.schema {
                builder = builder.schema(schema);
            }
            let actor = user().unwrap_or_else(|| "command line".to_owned());
            builder.actor(actor).build().await?.erased()
        }))
    }

    pub(crate) async fn build(&self, setup: Setup) -> Result<()> {
        self.try_build(setup).await.map_err(|error| self.explain(error))
    }

    pub(crate) async fn try_build(&self, setup: Setup) -> std::result::Result<(), Error> {
        each!(self.pool, pool => {
            let _ = self.builder(pool, setup).build().await?.shutdown(Duration::ZERO).await;
        });
        Ok(())
    }

    pub(crate) async fn doctor(&self, setup: Setup) -> Result<Diagnosis> {
        let found = each!(self.pool, pool => self.builder(pool, setup).doctor().await);
        found.map_err(|error| self.explain(error))
    }

    pub(crate) async fn protection_sql(&self, setup: Setup) -> Result<Vec<String>> {
        Ok(each!(self.pool, pool => self.builder(pool, setup).protection_sql().await?))
    }

    pub(crate) fn migrations(&self, from_format_1: bool) -> Result<Vec<Step>> {
        each!(self.pool, pool => self.steps(pool, from_format_1))
    }

    pub(crate) fn routines(&self) -> Result<Vec<String>> {
        each!(self.pool, pool => self.routines_of(pool))
    }

    fn routines_of<DB: Backend>(&self, _: &Pool<DB>) -> Result<Vec<String>> {
        Ok(migrate::routines::<DB>(self.options.schema.as_deref(), self.prefix())?)
    }

    fn steps<DB: Backend>(&self, _: &Pool<DB>, from_format_1: bool) -> Result<Vec<Step>> {
        let steps = if from_format_1 { migrate::from_format_1::<DB> } else { migrate::steps::<DB> };
        Ok(steps(self.options.schema.as_deref(), self.prefix())?)
    }

    pub(crate) fn builder<DB>(&self, pool: &Pool<DB>, setup: Setup) -> FenceBuilder<DB>
    where
        DB: Backend<Connection: Migrate>,
    {
        // The command runs no job, so any level will do.
        let builder =
            Fence::builder(pool.clone()).isolation(fence_runtime::Isolation::ReadCommitted);
        let mut builder = builder.table_prefix(self.prefix());
        if let Some(schema) = &self.options.schema {
            builder = builder.schema(schema);
        }
        if self.options.session_pooler {
            builder = builder.session_pooler();
        }
        if self.options.transaction_pooler {
            builder = builder.transaction_pooler();
        }
        if setup.migrate {
            builder = builder.migrate();
        }
        if setup.second_fence {
            builder = builder.second_fence();
        }
        builder = setup.protect.into_iter().fold(builder, FenceBuilder::protect);
        setup.unprotect.into_iter().fold(builder, FenceBuilder::unprotect)
    }

    fn prefix(&self) -> &str {
        self.options.table_prefix.as_deref().unwrap_or_default()
    }

    pub(crate) fn explain(&self, error: Error) -> Failure {
        if let Any::Sqlite(pool) = &self.pool
            && let file = pool.connect_options().get_filename().to_owned()
            && error.as_sqlx().is_some()
            && matches!(file.try_exists(), Ok(false))
        {
            return Exit::Failed.because(format!(
                "there is no file {file:?}: check the path. `fence migrate --create` creates a \
                 file in an existing directory"
            ));
        }
        error.into()
    }
}

/// A wrong password, database or certificate is no outage.
fn is_outage(error: &sqlx::Error) -> bool {
    match error {
        sqlx::Error::Io(error) => error.kind() != io::ErrorKind::InvalidData,
        sqlx::Error::PoolTimedOut => true,
        // The classes of SQLSTATE for exhausted resources, and for a start or shutdown.
        sqlx::Error::Database(error) => {
            error.code().is_some_and(|code| code.starts_with("53") || code.starts_with("57"))
        }
        _ => false,
    }
}

/// Who runs the command, for the history.
pub(crate) fn user() -> Option<String> {
    let names = ["FENCE_ACTOR", "SUDO_USER", "USER", "USERNAME"].into_iter();
    names.filter_map(|name| env::var(name).ok()).find(|name| !name.is_empty())
}
