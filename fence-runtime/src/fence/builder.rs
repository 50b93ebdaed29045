//! Configures and builds a fence.

use std::{fmt, marker::PhantomData, sync::Arc, time::Duration};

use sqlx::Pool;
use tracing::Instrument;

use super::{Fence, config::Config, startup};
use crate::{
    base::{error::Error, model::protect::Protect},
    db::{
        Backend, Driver, Isolation, Options,
        connection::{
            budget::Size,
            service_pool::{OptionsSource, ServicePool, TypedPool},
        },
    },
};

#[doc = page!("api/FenceBuilder")]
#[must_use = "call `build().await`"]
pub struct FenceBuilder<DB: Backend> {
    pool: Pool<DB>,
    direct: Option<OptionsSource<DB>>,
    keeper_options: Option<OptionsSource<DB>>,
    pub(crate) config: Config,
}

impl<DB: Backend> FenceBuilder<DB> {
    pub(crate) fn new(pool: Pool<DB>) -> Self {
        Self {
            pool,
            direct: None,
            keeper_options: None,
            config: Config::new(DB::FenceAdapter::DIALECT),
        }
    }

    /// The pool without its type. Fails if an option is invalid.
    pub(crate) fn checked_pool(&self) -> Result<Arc<dyn ServicePool>, Error> {
        let pool =
            TypedPool::new(self.pool.clone(), self.direct.clone(), self.keeper_options.clone());
        self.config.check(&pool)?;
        Ok(Arc::new(pool))
    }

    /// The name of this process in the lease table: at most 255 bytes. Default: the program name,
    /// the process ID and the host name.
    pub fn holder(mut self, holder: impl Into<String>) -> Self {
        self.config.holder = Some(holder.into());
        self
    }

    #[doc = page!("api/FenceBuilder.label")]
    pub fn label(mut self, label: impl Into<String>) -> Self {
        self.config.telemetry.label = Some(label.into().into());
        self
    }

    #[doc = page!("api/FenceBuilder.schema")]
    pub fn schema(mut self, schema: impl Into<String>) -> Self {
        self.config.schema = Some(schema.into());
        self
    }

    /// A prefix for the names of fence's tables and routines. Default: none.
    pub fn table_prefix(mut self, prefix: impl Into<String>) -> Self {
        self.config.table_prefix = prefix.into();
        self
    }

    #[doc = page!("api/FenceBuilder.fenced_connections")]
    pub fn fenced_connections(mut self, most: usize) -> Self {
        self.config.job_connections = Size::fixed(most);
        self
    }

    /// Connect options that bypass a pooler in transaction mode, such as PgBouncer with
    /// `pool_mode = transaction`. They must reach the pool's database. Default: the pool's current
    /// options. See [poolers and hosted databases](crate::manual::databases#poolers).
    pub fn direct(self, options: Options<DB>) -> Self {
        self.direct_with(move || options.clone())
    }

    #[doc = page!("api/FenceBuilder.direct_with")]
    pub fn direct_with(
        mut self,
        options: impl Fn() -> Options<DB> + Send + Sync + 'static,
    ) -> Self {
        self.direct = Some(Arc::new(options));
        self
    }

    #[doc = page!("api/FenceBuilder.session_pooler")]
    pub fn session_pooler(mut self) -> Self {
        self.config.session_pooler = true;
        self
    }

    #[doc = page!("api/FenceBuilder.transaction_pooler")]
    pub fn transaction_pooler(mut self) -> Self {
        self.config.transaction_pooler = true;
        self
    }

    #[doc = page!("api/FenceBuilder.response_timeout")]
    pub fn response_timeout(mut self, timeout: Duration) -> Self {
        self.config.response_timeout = timeout;
        self
    }

    /// Connect options for the renewal thread. [`build`](Self::build) checks that they reach the
    /// pool's database. Default: those of [`direct`](Self::direct), else the pool's current ones,
    /// which follow `pool.set_connect_options`.
    pub fn keeper_options(self, options: Options<DB>) -> Self {
        self.keeper_options_with(move || options.clone())
    }

    /// Like [`keeper_options`](Self::keeper_options), for credentials that rotate. The renewal
    /// thread calls `options` whenever it connects, so it must not block.
    pub fn keeper_options_with(
        mut self,
        options: impl Fn() -> Options<DB> + Send + Sync + 'static,
    ) -> Self {
        self.keeper_options = Some(Arc::new(options));
        self
    }

    /// The TTL of jobs that set none. Default: [`DEFAULT_TTL`](crate::DEFAULT_TTL).
    pub fn default_ttl(mut self, ttl: Duration) -> Self {
        self.config.default_ttl = ttl;
        self
    }

    /// The [isolation level](crate::Isolation) of all fenced transactions, steps and batches whose
    /// [`TxOptions`](crate::TxOptions) set none. Pass the level that your SQL was written for, such
    /// as `RepeatableRead` on a stock MySQL.
    ///
    /// Default: READ COMMITTED. If the pool's default is stricter, [`build`](Self::build) fails
    /// without this call. SQLite is always serializable.
    pub fn isolation(mut self, isolation: Isolation) -> Self {
        self.config.isolation = Some(isolation);
        self
    }

    #[doc = page!("api/FenceBuilder.receipts")]
    pub fn receipts(mut self) -> Self {
        self.config.receipts = true;
        self
    }

    /// Minimum retention of new completion records of `once` jobs, by the database's clock. After
    /// it, the record is [pruned](Fence::prune), and the work can run again. Default: for ever.
    pub fn forget_done_after(mut self, time: Duration) -> Self {
        self.config.done_kept = Some(time);
        self
    }

    /// Records every run and every skipped occurrence in the [history](crate::Admin::history), and
    /// keeps each for `retention`: a minute to a hundred years. It adds no round trip. Default:
    /// off.
    pub fn history(mut self, retention: Duration) -> Self {
        self.config.history = Some(retention);
        self
    }

    /// Makes the database reject these writes outside a fenced transaction of their lease, on any
    /// connection. `.migrate()` installs the triggers, and `build` verifies them. See [`Protect`].
    pub fn protect(mut self, protection: Protect) -> Self {
        self.config.protect.push(protection);
        self
    }

    #[doc = page!("api/FenceBuilder.unprotect")]
    pub fn unprotect(mut self, protection: Protect) -> Self {
        self.config.unprotect.push(protection);
        self
    }

    /// Returns the statements that `.migrate()` would run for [`protect`](Self::protect) and
    /// [`unprotect`](Self::unprotect), in order. It reads the catalog and changes nothing.
    ///
    /// # Errors
    /// As [`build`](Self::build), for an unknown table or column, or a different trigger.
    pub async fn protection_sql(self) -> Result<Vec<String>, Error> {
        startup::protection_sql(self.checked_pool()?, &self.config).await
    }

    /// Creates or [upgrades](crate::migrate#older-releases) the tables in `build`. If they are
    /// current, this needs no privilege to change the schema. Without it, `build` only verifies
    /// them.
    ///
    /// Needs the feature `migrate`.
    #[cfg(feature = "migrate")]
    pub fn migrate(mut self) -> Self {
        self.config.migrate = true;
        self
    }

    /// A stub, so that the compiler names the missing feature instead of a missing method.
    #[cfg(not(feature = "migrate"))]
    #[doc(hidden)]
    pub fn migrate(self) -> Self
    where
        DB: MigrateFeature,
    {
        self
    }

    /// Lets `.migrate()` create tables beside a lease table in use. Only for the `fence` command.
    #[doc(hidden)]
    pub fn second_fence(mut self) -> Self {
        self.config.allows_second_fence = true;
        self
    }

    #[doc = page!("api/FenceBuilder.build")]
    pub async fn build(self) -> Result<Fence<DB>, Error> {
        let pool = self.checked_pool()?;
        let span = self.config.telemetry.fence_span();
        let shared = startup::start(pool, self.config).instrument(span).await?;
        Ok(Fence { shared, database: PhantomData })
    }
}

impl<DB: Backend> fmt::Debug for FenceBuilder<DB> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FenceBuilder")
            .field("database", &DB::FenceAdapter::DIALECT.name())
            .finish_non_exhaustive()
    }
}

/// Nothing implements it: the compiler then names the feature that a call of `migrate` lacks.
#[cfg(not(feature = "migrate"))]
#[diagnostic::on_unimplemented(
    message = "`fence-runtime` is compiled without its feature `migrate`",
    label = "needs the feature `migrate`",
    note = "add `migrate` to the features of `fence-runtime` in Cargo.toml; or create the tables \
            by the files in its folder `migrations`, and call `build` alone"
)]
pub trait MigrateFeature {}
