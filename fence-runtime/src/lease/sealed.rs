//! Another driver's pool, sealed so that only a job's context can use it.

use std::{fmt, sync::Arc};

#[cfg(feature = "postgres")]
use crate::db::connection::budget::{Budget, Size};

#[doc = page!("api/Fenced")]
pub struct Fenced<D> {
    pub(crate) pool: Arc<D>,
    /// Shares the pool's connections among the calls of `ctx.on`.
    #[cfg(feature = "postgres")]
    pub(crate) budget: Arc<Budget>,
    #[cfg(any(feature = "sqlx08", feature = "sqlx08-mysql"))]
    pub(crate) source: Arc<SourceState>,
}

/// What `ctx.fenced_pool_from` keeps for a `Fenced` and its clones.
#[cfg(any(feature = "sqlx08", feature = "sqlx08-mysql"))]
pub(crate) struct SourceState {
    /// A run has one pool for each ID.
    pub(crate) id: uuid::Uuid,
    /// The pool is known to lead to the fence's database, and not through a transaction pooler.
    pub(crate) is_probed: std::sync::atomic::AtomicBool,
}

/// A pool that [`Fenced::new`] accepts. Other crates implement `Driver` instead.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a pool that `Fenced` supports",
    note = "on PostgreSQL, enable the feature `diesel-async` (0.10, with deadpool), \
            `deadpool-postgres` (0.15) or `sqlx08` of `fence-runtime`",
    note = "for sqlx 0.8 on MySQL and MariaDB, enable the feature `sqlx08-mysql`",
    note = "with SeaORM 1, seal the pool from `get_postgres_connection_pool()` or \
            `get_mysql_connection_pool()`",
    note = "with sqlx 0.9, call `ctx.fenced_pool()` or `ctx.transaction(async |tx| …)` without a \
            `Fenced`"
)]
pub trait Sealable {}

#[cfg(feature = "postgres")]
#[diagnostic::do_not_recommend]
impl<D: crate::lease::driver::Driver> Sealable for D {}

#[cfg(feature = "sqlx08-mysql")]
impl Sealable for sqlx08::MySqlPool {}

impl<D: Sealable> Fenced<D> {
    /// Seals a pool of sqlx 0.8, or another that implements `Driver`. It must lead to the fence's
    /// database.
    ///
    /// Seal it once and clone the result. fence then checks it only once, and can keep jobs from
    /// starving each other of its connections.
    pub fn new(pool: D) -> Self {
        Self {
            pool: Arc::new(pool),
            #[cfg(feature = "postgres")]
            budget: Budget::new(Size::fixed(usize::MAX), "the size of the `Fenced` pool"),
            #[cfg(any(feature = "sqlx08", feature = "sqlx08-mysql"))]
            source: Arc::new(SourceState { id: uuid::Uuid::new_v4(), is_probed: false.into() }),
        }
    }
}

impl<D> Clone for Fenced<D> {
    fn clone(&self) -> Self {
        Self {
            pool: self.pool.clone(),
            #[cfg(feature = "postgres")]
            budget: self.budget.clone(),
            #[cfg(any(feature = "sqlx08", feature = "sqlx08-mysql"))]
            source: self.source.clone(),
        }
    }
}

impl<D> fmt::Debug for Fenced<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Fenced").finish_non_exhaustive()
    }
}
