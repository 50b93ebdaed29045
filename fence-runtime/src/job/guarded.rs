//! Fenced transactions through another PostgreSQL driver.

use std::fmt::Display;

use sqlx::Postgres;

use super::context::FenceCtx;
use crate::{
    compiled,
    error::{Error, FromFenceError},
    limits::LONGEST_NOTE,
    run_state::Progress,
    text::error_line,
    tx::{
        fenced::TxOptions,
        guard::{Closure, Guard},
    },
};

impl<L> FenceCtx<Postgres, L> {
    /// Fences one transaction of another driver, such as Diesel, tokio-postgres or sqlx 0.8. `body`
    /// begins the transaction, runs [`guard.sql()`](Guard::sql) in it, writes, and commits. fence
    /// then looks up whether it has committed. See [Other drivers](crate::manual::other_drivers).
    ///
    /// # Errors
    /// * The error of `body`, if the transaction did not commit and the lease is still held.
    /// * [`Lost`](crate::ErrorKind::Lost) if it did not commit, and the lease is lost.
    /// * [`Committed`](crate::ErrorKind::Committed) if it did commit, but `body` failed, as after a
    ///   lost response to COMMIT. Do not repeat the transaction.
    /// * [`Unguarded`](crate::ErrorKind::Unguarded) if `body` returned `Ok` without committing a
    ///   transaction that ran the guard. If the job then returns any error, the work is given up.
    /// * [`Unknown`](crate::ErrorKind::Unknown) if the lookup finds no answer within 30 s.
    /// * [`Schema`](crate::ErrorKind::Schema), without running `body`, if the fence's role may not
    ///   write `fenced_job_receipts`.
    ///
    /// # Cancel safety
    /// If the future is dropped, the lookup continues in the background, and the run waits for it.
    /// fence cancels a statement that is still running. If the transaction then still locks the
    /// lease, fence terminates its server session.
    pub fn guarded<T, E: FromFenceError + Display>(
        &self,
        body: impl AsyncFnOnce(&Guard) -> Result<T, E>,
    ) -> impl Future<Output = Result<T, E>> {
        self.guarded_with(TxOptions::new(), body)
    }

    /// Like [`guarded`](Self::guarded), with another isolation level or other timeouts.
    pub fn guarded_with<T, E: FromFenceError + Display>(
        &self,
        options: TxOptions,
        body: impl AsyncFnOnce(&Guard) -> Result<T, E>,
    ) -> impl Future<Output = Result<T, E>> {
        self.lend_guard(options, Progress::None, body)
    }

    /// Runs the job's last [`guarded`](Self::guarded) transaction. Its guard also writes the
    /// completion record, so your writes and that record commit together. fence then releases the
    /// lease. As with [`complete`](Self::complete), call it last.
    ///
    /// # Errors
    /// As for [`guarded`](Self::guarded). After [`Committed`](crate::ErrorKind::Committed), the
    /// work is done and is not retried, and the status shows the closure's error.
    pub fn complete_guarded<T, E: FromFenceError + Display>(
        &self,
        body: impl AsyncFnOnce(&Guard) -> Result<T, E>,
    ) -> impl Future<Output = Result<T, E>> {
        self.complete_guarded_with(TxOptions::new(), body)
    }

    /// Like [`complete_guarded`](Self::complete_guarded), with another isolation level or other
    /// timeouts.
    pub fn complete_guarded_with<T, E: FromFenceError + Display>(
        &self,
        options: TxOptions,
        body: impl AsyncFnOnce(&Guard) -> Result<T, E>,
    ) -> impl Future<Output = Result<T, E>> {
        self.lend_guard(options, Progress::Completed, body)
    }

    fn lend_guard<T, E: From<Error> + Display>(
        &self,
        options: TxOptions,
        progress: Progress,
        body: impl AsyncFnOnce(&Guard) -> Result<T, E>,
    ) -> impl Future<Output = Result<T, E>> {
        let ticket = self.write_ticket();
        async move {
            let lent = compiled::lend_guard(&self.shared, ticket, options, progress).await?;
            let done = body(&lent.guard).await;
            let closure = match &done {
                Ok(_) => Closure::Succeeded,
                Err(error) => Closure::Failed(error_line(error, LONGEST_NOTE)),
            };
            lent.settle(closure).await?;
            done
        }
    }
}
