//! Configures and builds a fence.

use std::{fmt, future::Future, pin::Pin, sync::Arc, time::Duration};

use sqlx::Pool;
use tracing::Instrument;

use super::Fence;
use crate::{
    backend::{Backend, Driver, Isolation, Options, Pooler, Probe, Tables},
    compiled,
    connection::{budget::Size, connector::OptionsSource},
    error::{Error, ErrorKind},
    limits::{DEFAULT_RESPONSE_TIMEOUT, DEFAULT_TTL, MAX_RESPONSE_TIMEOUT, MIN_RESPONSE_TIMEOUT},
    model::{lease::check_ttl, protect::Protect},
    telemetry::Telemetry,
    text::quoted,
};

/// The allowed range of a retention.
const MIN_RETENTION: Duration = Duration::from_secs(60);
const MAX_RETENTION: Duration = Duration::from_secs(100 * 365 * 24 * 3600);

#[doc = page!("api/FenceBuilder")]
#[must_use = "call `build().await`"]
pub struct FenceBuilder<DB: Backend> {
    pub(super) pool: Pool<DB>,
    pub(super) holder: Option<String>,
    pub(super) telemetry: Telemetry,
    pub(super) schema: Option<String>,
    pub(super) table_prefix: String,
    pub(super) keeper_options: Option<OptionsSource<DB>>,
    pub(super) default_ttl: Duration,
    pub(super) isolation: Option<Isolation>,
    pub(crate) migrate: Option<Migrate<DB>>,
    pub(super) receipts: bool,
    pub(super) done_kept: Option<Duration>,
    pub(super) history: Option<Duration>,
    pub(super) direct: Option<OptionsSource<DB>>,
    pub(crate) job_connections: Size,
    session_pooler: bool,
    transaction_pooler: bool,
    pub(super) response_timeout: Duration,
    pub(super) protect: Vec<Protect>,
    pub(super) unprotect: Vec<Protect>,
}

type Migrate<DB> = for<'c> fn(
    &'c mut <DB as sqlx::Database>::Connection,
    &'c Tables,
    bool,
    bool,
) -> Pin<Box<dyn Future<Output = Result<(), Error>> + Send + 'c>>;

impl<DB: Backend> FenceBuilder<DB> {
    pub(crate) fn new(pool: Pool<DB>) -> Self {
        Self {
            pool,
            holder: None,
            telemetry: Telemetry::default(),
            schema: None,
            table_prefix: String::new(),
            keeper_options: None,
            default_ttl: DEFAULT_TTL,
            isolation: None,
            migrate: None,
            receipts: false,
            done_kept: None,
            history: None,
            direct: None,
            job_connections: Size::growing(DB::Protocol::ONE_WRITER),
            session_pooler: false,
            transaction_pooler: false,
            response_timeout: DEFAULT_RESPONSE_TIMEOUT,
            protect: Vec::new(),
            unprotect: Vec::new(),
        }
    }

    /// The name of this process in the lease table: at most 255 bytes. Default: the program name,
    /// the process ID and the host name.
    pub fn holder(mut self, holder: impl Into<String>) -> Self {
        self.holder = Some(holder.into());
        self
    }

    #[doc = page!("api/FenceBuilder.label")]
    pub fn label(mut self, label: impl Into<String>) -> Self {
        self.telemetry.label = Some(label.into().into());
        self
    }

    #[doc = page!("api/FenceBuilder.schema")]
    pub fn schema(mut self, schema: impl Into<String>) -> Self {
        self.schema = Some(schema.into());
        self
    }

    /// A prefix for the names of fence's tables and routines. Default: none.
    pub fn table_prefix(mut self, prefix: impl Into<String>) -> Self {
        self.table_prefix = prefix.into();
        self
    }

    #[doc = page!("api/FenceBuilder.fenced_connections")]
    pub fn fenced_connections(mut self, most: usize) -> Self {
        self.job_connections = Size::fixed(most);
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
        self.session_pooler = true;
        self
    }

    #[doc = page!("api/FenceBuilder.transaction_pooler")]
    pub fn transaction_pooler(mut self) -> Self {
        self.transaction_pooler = true;
        self
    }

    #[doc = page!("api/FenceBuilder.response_timeout")]
    pub fn response_timeout(mut self, timeout: Duration) -> Self {
        self.response_timeout = timeout;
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

    /// The TTL of jobs that set none. Default: [`DEFAULT_TTL`].
    pub fn default_ttl(mut self, ttl: Duration) -> Self {
        self.default_ttl = ttl;
        self
    }

    /// The [isolation level](crate::manual::transactions#isolation-levels) of all fenced
    /// transactions, steps and batches whose [`TxOptions`](crate::TxOptions) set none. Pass the
    /// level that your SQL was written for, such as `RepeatableRead` on a stock MySQL.
    ///
    /// Default: READ COMMITTED. If the pool's default is stricter, [`build`](Self::build) fails
    /// without this call. SQLite is always serializable.
    pub fn isolation(mut self, isolation: Isolation) -> Self {
        self.isolation = Some(isolation);
        self
    }

    #[doc = page!("api/FenceBuilder.receipts")]
    pub fn receipts(mut self) -> Self {
        self.receipts = true;
        self
    }

    /// Minimum retention of new completion records of `once` jobs, by the database's clock. After
    /// it, the record is [pruned](Fence::prune), and the work can run again. Default: for ever.
    pub fn forget_done_after(mut self, time: Duration) -> Self {
        self.done_kept = Some(time);
        self
    }

    /// Records every run and every skipped occurrence in the [history](crate::Admin::history), and
    /// keeps each for `retention`: a minute to a hundred years. It adds no round trip. Default:
    /// off.
    pub fn history(mut self, retention: Duration) -> Self {
        self.history = Some(retention);
        self
    }

    /// Makes the database reject these writes outside a fenced transaction of their lease, on any
    /// connection. `.migrate()` installs the triggers, and `build` verifies them. See [`Protect`].
    pub fn protect(mut self, protection: Protect) -> Self {
        self.protect.push(protection);
        self
    }

    #[doc = page!("api/FenceBuilder.unprotect")]
    pub fn unprotect(mut self, protection: Protect) -> Self {
        self.unprotect.push(protection);
        self
    }

    /// Returns the statements that `.migrate()` would run for [`protect`](Self::protect) and
    /// [`unprotect`](Self::unprotect), in order. It reads the catalog and changes nothing.
    ///
    /// # Errors
    /// As [`build`](Self::build), for an unknown table or column, or a different trigger.
    pub async fn protection_sql(self) -> Result<Vec<String>, Error> {
        self.check()?;
        compiled::protection_sql(self).await
    }

    /// Creates or [upgrades](crate::manual::upgrading) the tables in `build`. If they are current,
    /// this needs no privilege to change the schema. Without it, `build` only verifies them.
    ///
    /// Needs the feature `migrate`.
    #[cfg(feature = "migrate")]
    pub fn migrate(mut self) -> Self
    where
        DB::Connection: sqlx::migrate::Migrate,
    {
        self.migrate = Some(|conn, tables, create_schema, is_pooled| {
            compiled::migrate::<DB>(conn, tables, create_schema, is_pooled)
        });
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

    #[doc = page!("api/FenceBuilder.build")]
    pub async fn build(self) -> Result<Fence<DB>, Error> {
        self.check()?;
        let span = self.telemetry.fence_span();
        let shared = compiled::start_fence(self).instrument(span).await?;
        Ok(Fence { shared })
    }

    pub(super) fn pooler(&self) -> Pooler {
        match (self.session_pooler, self.transaction_pooler) {
            _ if !DB::Protocol::HAS_POOLERS => Pooler::None,
            (_, true) => Pooler::Transaction,
            (true, _) => Pooler::Session,
            _ => Pooler::None,
        }
    }

    pub(super) fn is_pooled(&self) -> bool {
        self.pooler() == Pooler::Transaction
    }

    /// Rejects invalid options before connecting.
    pub(crate) fn check(&self) -> Result<(), Error> {
        let wrong = |message: &str| Err(Error::new(ErrorKind::Config, message));
        check_ttl(self.default_ttl)?;
        check_name("holder", self.holder.as_deref())?;
        check_name("label", self.telemetry.label.as_deref())?;
        if self.job_connections.shared == 0 {
            return wrong("`fenced_connections` must be at least 1");
        }
        if self.done_kept.is_some_and(|time| time < MIN_RETENTION || time > MAX_RETENTION) {
            return wrong(
                "`forget_done_after` must be a minute to a hundred years; without it, work is done \
                 for ever",
            );
        }
        if self.history.is_some_and(|time| time < MIN_RETENTION || time > MAX_RETENTION) {
            return wrong("the retention of `history` must be a minute to a hundred years");
        }
        if !(MIN_RESPONSE_TIMEOUT..=MAX_RESPONSE_TIMEOUT).contains(&self.response_timeout) {
            return wrong("`response_timeout` must be between 100 ms and 60 s");
        }
        if self.transaction_pooler && (self.session_pooler || self.direct.is_some()) {
            return wrong(
                "`.transaction_pooler()` excludes `.session_pooler()` and `.direct(options)`: keep \
                 one of them",
            );
        }
        if self.transaction_pooler && !self.is_pooled() && !DB::Protocol::ONE_WRITER {
            return wrong(
                "`.transaction_pooler()` works only on PostgreSQL: bypass the proxy with \
                 `.direct(options)`",
            );
        }
        if self.pool.is_closed() {
            return wrong("the pool is closed: build the fence over one that is open");
        }
        Tables::new(DB::Protocol::QUOTE, self.schema.as_deref(), &self.table_prefix).map(drop)
    }
}

fn check_name(option: &str, name: Option<&str>) -> Result<(), Error> {
    let Some(name) = name else { return Ok(()) };
    if (1..=255).contains(&name.len()) && !name.chars().any(char::is_control) {
        return Ok(());
    }
    let name = quoted(name, 255);
    let message = format!("{option} {name} must have 1 to 255 bytes and no control characters");
    Err(Error::new(ErrorKind::Config, message))
}

impl<DB: Backend> fmt::Debug for FenceBuilder<DB> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FenceBuilder")
            .field("database", &DB::Protocol::NAME)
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
