//! A fence, which runs jobs over one database.

use std::{fmt, future::Future, panic::resume_unwind, sync::Arc};

use futures_util::FutureExt;
use sqlx::Pool;

use crate::{
    backend::{Backend, Driver},
    job::FencedJob,
    run::{self, error::RunError, prepared::Caller},
    state::shared::Shared,
    telemetry::reporting::Reporting,
};

pub(crate) mod builder;
mod home;
mod own_runtime;
mod pooler;
mod protect;
mod prune;
pub(crate) mod read_only;
mod repeat;
pub(crate) mod resolve;
pub(crate) mod shutdown;
pub(crate) mod start;
pub(crate) mod startup;

/// Runs [fenced jobs](FencedJob) over one database. Build it once, when the service starts; it is
/// cheap to clone.
///
/// The pool moves in: a job reaches the database through its [context](crate::FenceCtx) only. All
/// other uses of the database go through [`unfenced`](Self::unfenced).
pub struct Fence<DB: Backend> {
    pub(crate) shared: Arc<Shared<DB>>,
}

impl<DB: Backend> Fence<DB> {
    /// Acquires the job's lease, renews it while the job runs, and releases it after success, error
    /// or panic. [`FenceCtx::complete`](crate::FenceCtx::complete) releases it earlier.
    ///
    /// # Errors
    /// See [`RunError`]. A panic in the job resumes after the release.
    ///
    /// # Cancel safety
    /// Dropping the future cancels the job at its current await. A commit in flight and the release
    /// continue in the background, so an immediate new run without `wait` may be contended. The
    /// job's destructors run before the release; threads and tasks that it spawned keep running.
    /// A warning is logged. In a request handler, use [`start`](Self::start) instead.
    pub fn run<J: FencedJob<Db = DB>>(
        &self,
        job: J,
    ) -> impl Future<Output = Result<J::Output, RunError<J::Error>>> + Send + use<DB, J> {
        let run = run::run(self.shared.clone(), job, (Caller::Run, Reporting::default()), None);
        run.map(|ended| ended.unwrap_or_else(|panic| resume_unwind(panic)))
    }

    /// Waits until all runs, including waiting ones, have ended and their leases are released.
    /// [`shutdown`](Self::shutdown) includes this.
    ///
    /// A release is retried for 30 s or the TTL, whichever is shorter. An acquire whose response
    /// was lost may arrive late, so its lease is released repeatedly for that whole time.
    ///
    /// # Cancel safety
    /// Cancel safe.
    pub async fn released(&self) {
        self.shared.runs_ended().await;
        self.shared.keeper.idle().await;
    }

    /// Returns the pool, for request handlers and other writes that need no fencing. `why`
    /// documents the call for readers of your code.
    ///
    /// Writes through this pool are not fenced.
    #[must_use]
    pub fn unfenced(&self, why: &'static str) -> Pool<DB> {
        tracing::trace!(why, "pool lent unfenced");
        self.shared.pool.clone()
    }
}

impl<DB: Backend> Clone for Fence<DB> {
    fn clone(&self) -> Self {
        Self { shared: self.shared.clone() }
    }
}

impl<DB: Backend> fmt::Debug for Fence<DB> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Fence")
            .field("database", &DB::Protocol::NAME)
            .field("tables", &self.shared.tables.prefix())
            .field("holder", &self.shared.holder)
            .finish_non_exhaustive()
    }
}
