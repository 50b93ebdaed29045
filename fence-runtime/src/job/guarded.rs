//! Fenced transactions through another PostgreSQL driver.

use std::fmt::Display;

use sqlx::Postgres;

use super::context::FenceCtx;
use crate::{
    base::{
        error::{Error, FromFenceError},
        limits::LONGEST_NOTE,
        text::error_line,
    },
    lease::{
        run_state::Progress,
        state::ticket::Ticket,
        tx::{
            fenced::TxOptions,
            guard::{Closure, Guard, LentGuard},
        },
    },
};

/// # Guards for other drivers
impl<L> FenceCtx<Postgres, L> {
    #[doc = page!("api/FenceCtx.guarded")]
    pub fn guarded<T, E: FromFenceError + Display>(
        &self,
        body: impl AsyncFnOnce(&Guard) -> Result<T, E>,
    ) -> impl Future<Output = Result<T, E>> {
        self.guarded_with(TxOptions::new(), body)
    }

    /// Like [`guarded`](Self::guarded), with another isolation level or other timeouts. Needs the
    /// feature `postgres`.
    pub fn guarded_with<T, E: FromFenceError + Display>(
        &self,
        options: TxOptions,
        body: impl AsyncFnOnce(&Guard) -> Result<T, E>,
    ) -> impl Future<Output = Result<T, E>> {
        self.lend_guard(self.write_ticket(), options, Progress::None, body)
    }

    /// Runs the job's last [`guarded`](Self::guarded) transaction. Needs the feature `postgres`.
    ///
    /// Its guard also writes the completion record, so your writes and that record commit together.
    /// As with [`complete`](Self::complete), call it last.
    ///
    /// fence releases the lease after your commit. After a crash between the two, the work is done,
    /// but the lease stays held until it expires, and the run can show as lost.
    ///
    /// # Errors
    /// As for [`guarded`](Self::guarded). After [`Committed`](crate::ErrorKind::Committed), the
    /// work is done and is not retried, and the status shows the closure's error. Check whether a
    /// write of the closure is missing.
    pub fn complete_guarded<T, E: FromFenceError + Display>(
        &self,
        body: impl AsyncFnOnce(&Guard) -> Result<T, E>,
    ) -> impl Future<Output = Result<T, E>> {
        self.complete_guarded_with(TxOptions::new(), body)
    }

    /// Like [`complete_guarded`](Self::complete_guarded), with another isolation level or other
    /// timeouts. Needs the feature `postgres`.
    pub fn complete_guarded_with<T, E: FromFenceError + Display>(
        &self,
        options: TxOptions,
        body: impl AsyncFnOnce(&Guard) -> Result<T, E>,
    ) -> impl Future<Output = Result<T, E>> {
        self.lend_guard(self.completion_ticket(), options, Progress::Completed, body)
    }

    async fn lend_guard<T, E: From<Error> + Display>(
        &self,
        ticket: Ticket,
        options: TxOptions,
        progress: Progress,
        body: impl AsyncFnOnce(&Guard) -> Result<T, E>,
    ) -> Result<T, E> {
        let lent = LentGuard::new(&self.shared, ticket, options, progress).await?;
        let done = body(&lent.guard).await;
        let closure = match &done {
            Ok(_) => Closure::Succeeded,
            Err(error) => Closure::Failed(error_line(error, LONGEST_NOTE)),
        };
        lent.settle(closure).await?;
        done
    }
}
