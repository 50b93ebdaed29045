//! The service's pool, from which every connection of a fence gets its options and hooks.
//!
//! This is where the type of the database is erased: [`TypedPool`] has it, and the rest of fence
//! uses it as a [`ServicePool`].

use std::{any::Any, sync::Arc, time::Duration};

use async_trait::async_trait;
use sqlx::{ConnectOptions, Pool, pool::CloseEvent};

use super::hooks::{Hooked, PoolOfOne};
use crate::{
    base::error::Error,
    db::{
        Backend, Conn, Connecting, Dialect, Driver, ONE_DATABASE, OptionalTls, Options, Purpose,
        hidden_sqlx,
    },
};

/// The service's pool, with the connect options that the builder has set beside it.
pub(crate) trait ServicePool: Any + Send + Sync {
    fn dialect(&self) -> Dialect;
    /// The connect options to use now.
    fn endpoint(&self, purpose: Purpose) -> Arc<dyn Endpoint>;
    /// Whether `direct` replaces the pool's options.
    fn is_bypassed(&self) -> bool;
    /// Whether renewal has options of its own.
    fn has_renewal_options(&self) -> bool;
    /// Whether the pool's options were replaced after the fence was built.
    fn has_new_options(&self) -> bool;
    /// See [`hidden_sqlx::has_found_rows`].
    fn has_found_rows(&self) -> bool;
    fn acquire_timeout(&self) -> Duration;
    fn idle_timeout(&self) -> Option<Duration>;
    fn max_lifetime(&self) -> Option<Duration>;
    fn is_closed(&self) -> bool;
    fn close_event(&self) -> CloseEvent;
}

impl dyn ServicePool {
    /// For the public calls that return a pool.
    pub(crate) fn typed<DB: Backend>(&self) -> &TypedPool<DB> {
        (self as &dyn Any).downcast_ref().expect(ONE_DATABASE)
    }
}

/// The connect options for one purpose at one moment.
#[async_trait]
pub(crate) trait Endpoint: Send + Sync {
    /// Connects with the pool's `after_connect`. Retries as a pool does, until it is dropped.
    async fn connect(&self) -> sqlx::Result<Box<dyn Hooked>>;
    /// One attempt to connect without the hook.
    async fn connect_plain(&self) -> sqlx::Result<Box<Conn>>;
    /// See [`Connecting::keeps_session`].
    async fn keeps_session(&self, other: &mut Conn, timeout: Duration) -> sqlx::Result<bool>;
    /// See [`Connecting::check_options`].
    fn check(&self) -> Result<(), Error>;
    /// See [`Connecting::address`].
    fn address(&self) -> String;
    /// See [`Connecting::optional_tls`].
    fn optional_tls(&self) -> Option<OptionalTls<'_>>;
}

/// Returns the connect options to use now.
pub(crate) type OptionsSource<DB> = Arc<dyn Fn() -> Options<DB> + Send + Sync>;

pub(crate) struct TypedPool<DB: Backend> {
    pub(crate) pool: Pool<DB>,
    /// The pool's options when the fence was built.
    first_options: Arc<Options<DB>>,
    direct: Option<OptionsSource<DB>>,
    renewal: Option<OptionsSource<DB>>,
}

impl<DB: Backend> TypedPool<DB> {
    pub(crate) fn new(
        pool: Pool<DB>,
        direct: Option<OptionsSource<DB>>,
        renewal: Option<OptionsSource<DB>>,
    ) -> Self {
        Self { first_options: pool.connect_options(), pool, direct, renewal }
    }

    pub(crate) fn options(&self, purpose: Purpose) -> Options<DB> {
        let renewal = self.renewal.as_ref().filter(|_| matches!(purpose, Purpose::Renewal));
        let source = renewal.or(self.direct.as_ref());
        let mut options =
            source.map_or_else(|| (*self.pool.connect_options()).clone(), |source| source());
        // At the pool's level, polls and renewals would fill the log of an idle service.
        if matches!(purpose, Purpose::Leases | Purpose::Renewal)
            && hidden_sqlx::logs_statements(&options)
        {
            // sqlx does not export the type of a level.
            options = options.log_statements("trace".parse().expect("a valid level"));
        }
        DB::FenceAdapter::options(options, purpose)
    }
}

impl<DB: Backend> ServicePool for TypedPool<DB> {
    fn dialect(&self) -> Dialect {
        DB::FenceAdapter::DIALECT
    }

    fn endpoint(&self, purpose: Purpose) -> Arc<dyn Endpoint> {
        Arc::new(TypedEndpoint { pool: self.pool.clone(), options: self.options(purpose) })
    }

    fn is_bypassed(&self) -> bool {
        self.direct.is_some()
    }

    fn has_renewal_options(&self) -> bool {
        self.renewal.is_some()
    }

    fn has_new_options(&self) -> bool {
        !Arc::ptr_eq(&self.first_options, &self.pool.connect_options())
    }

    fn has_found_rows(&self) -> bool {
        hidden_sqlx::has_found_rows(&self.options(Purpose::FencedPool))
    }

    fn acquire_timeout(&self) -> Duration {
        self.pool.options().get_acquire_timeout()
    }

    fn idle_timeout(&self) -> Option<Duration> {
        self.pool.options().get_idle_timeout()
    }

    fn max_lifetime(&self) -> Option<Duration> {
        self.pool.options().get_max_lifetime()
    }

    fn is_closed(&self) -> bool {
        self.pool.is_closed()
    }

    fn close_event(&self) -> CloseEvent {
        self.pool.close_event()
    }
}

struct TypedEndpoint<DB: Backend> {
    /// Only for its hooks.
    pool: Pool<DB>,
    options: Options<DB>,
}

#[async_trait]
impl<DB: Backend> Endpoint for TypedEndpoint<DB> {
    async fn connect(&self) -> sqlx::Result<Box<dyn Hooked>> {
        Ok(Box::new(PoolOfOne::connect(self.pool.options(), self.options.clone()).await?))
    }

    async fn connect_plain(&self) -> sqlx::Result<Box<Conn>> {
        self.options.connect().await.map(DB::FenceAdapter::boxed)
    }

    async fn keeps_session(&self, other: &mut Conn, timeout: Duration) -> sqlx::Result<bool> {
        DB::FenceAdapter::keeps_session(&self.options, other, timeout).await
    }

    fn check(&self) -> Result<(), Error> {
        DB::FenceAdapter::check_options(&self.options)
    }

    fn address(&self) -> String {
        DB::FenceAdapter::address(&self.options)
    }

    fn optional_tls(&self) -> Option<OptionalTls<'_>> {
        DB::FenceAdapter::optional_tls(&self.options)
    }
}
