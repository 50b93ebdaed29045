//! The calls that fence existing helpers, which take a pool.

use sqlx::Pool;

use super::context::FenceCtx;
#[cfg(any(feature = "sqlx08", feature = "sqlx08-mysql"))]
use crate::lease::{
    fenced_pool::old_sqlx::{RunParts, Sqlx08Pool},
    sealed::Fenced,
};
use crate::{base::error::Error, db::Backend, lease::fenced_pool};

/// # Existing helpers
impl<DB: Backend, L> FenceCtx<DB, L> {
    /// Returns this run's [fenced pool](crate::manual::fenced_pool): an ordinary pool whose
    /// sessions are ended before a successor starts. The job needs the option `fenced_pool = true`.
    ///
    /// Every call returns the same pool. The first one opens a session.
    ///
    /// # Errors
    /// [`Config`](crate::ErrorKind::Config) without the option, or if a pool hook releases the
    /// session's locks. [`Lost`](crate::ErrorKind::Lost),
    /// [`Completed`](crate::ErrorKind::Completed) or [`Database`](crate::ErrorKind::Database).
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    pub async fn fenced_pool(&self) -> Result<Pool<DB>, Error> {
        fenced_pool::own_sqlx::get::<DB>(&self.shared, self.run(), &self.pool).await
    }

    #[doc = page!("api/FenceCtx.fenced_pool_from")]
    #[cfg(any(feature = "sqlx08", feature = "sqlx08-mysql"))]
    pub async fn fenced_pool_from<P: Sqlx08Pool<DB>>(&self, db: &Fenced<P>) -> Result<P, Error> {
        P::get(RunParts { shared: &self.shared, run: self.run(), slot: &self.pool }, db).await
    }

    /// Returns one SQL statement that fences a session of
    /// [another driver's pool](crate::manual::other_drivers#more-drivers) for this run. The
    /// job needs the option `fenced_pool = true`.
    ///
    /// Run it on each new session, outside a transaction. It fails once the lease is lost, and the
    /// session must then be closed.
    ///
    /// fence cannot close such a pool, so do not set `on_lost = "signal"`. Through a pooler in
    /// transaction mode, the statement fences nothing.
    ///
    /// # Errors
    /// [`Config`](crate::ErrorKind::Config) without the option. [`Lost`](crate::ErrorKind::Lost) or
    /// [`Completed`](crate::ErrorKind::Completed).
    pub fn attach_sql(&self) -> Result<String, Error> {
        fenced_pool::slot::attach_sql(&self.shared, self.run(), &self.pool)
    }
}
