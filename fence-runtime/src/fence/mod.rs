//! A fence, which runs jobs over one database.
//!
//! rustdoc lists the methods of submodules first, so the methods that follow `run` on the page of
//! [`Fence`] are declared here.

use std::{fmt, future::Future, panic::resume_unwind, sync::Arc, time::Duration};

use futures_util::FutureExt;
use sqlx::Pool;
use tracing::Instrument;

use self::shutdown::Unfinished;
use crate::{
    backend::{Backend, Driver},
    compiled,
    error::Error,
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
pub(crate) mod read_only;
mod repeat;
pub(crate) mod resolve;
pub(crate) mod shutdown;
pub(crate) mod start;
pub(crate) mod startup;

/// Runs [fenced jobs](FencedJob) over one database.
///
/// Build one fence when the service starts, give your jobs to its scheduler, and shut it down
/// before the process exits. Every replica runs the same code. A fence is cheap to clone.
///
/// ```no_run
/// # use std::time::Duration;
/// # use fence_runtime::{Error, Fence, FenceCtx, fenced_job};
/// # #[fenced_job(lease = "ledger:closing", every = "1d")]
/// # async fn close_books(_: &FenceCtx<sqlx::Postgres>) -> Result<(), Error> { Ok(()) }
/// # async fn serve(pool: sqlx::PgPool) -> Result<(), Error> {
/// let fence = Fence::builder(pool).migrate().build().await?;
/// fence.scheduler().job(close_books).spawn();
/// // … serve requests until the process is told to stop …
/// fence.shutdown(Duration::from_secs(20)).await;
/// # Ok(())
/// # }
/// ```
///
/// | to | call |
/// |---|---|
/// | run scheduled jobs, open work and continuous jobs, with retries | [`scheduler`](Self::scheduler), then [`spawn`](crate::Scheduler::spawn) |
/// | start a job from a request handler | [`start`](Self::start) |
/// | run a job and wait for its result, as in a script or a test | [`run`](Self::run) |
/// | give jobs a pool that cannot write | [`read_only_pool`](Self::read_only_pool) |
/// | stop jobs and release their leases | [`shutdown`](Self::shutdown) |
/// | schedule jobs that borrow their arguments | [`Scheduler::run`](crate::Scheduler::run) |
/// | run what is due and exit, as in a Kubernetes CronJob | [`Scheduler::run_due`](crate::Scheduler::run_due) |
/// | run a job in a loop, without a schedule | [`repeat`](Self::repeat) |
/// | check health; retry, pause or cancel work | [`admin`](Self::admin) |
pub struct Fence<DB: Backend> {
    pub(crate) shared: Arc<Shared<DB>>,
}

/// # Run a job and wait for its result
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
}

/// # Pools for jobs and handlers
impl<DB: Backend> Fence<DB> {
    /// Returns a pool like your own, whose sessions cannot write.
    ///
    /// Build the state of your jobs from it. Their repositories read as before, and a write that
    /// bypasses the context fails the first time it runs. Every call returns the same pool.
    ///
    /// The pool has your pool's size, timeouts, TLS settings and hooks. fence makes each new
    /// session read-only once, after your `after_connect` hook, and never changes a session of your
    /// own pool. An acquire costs the same as with your
    /// pool.
    ///
    /// * It opens no connection until it is used, and then up to your pool's `max_connections`.
    ///   Opening a connection takes two logins, so for a moment it can have twice as many.
    /// * After `set_connect_options` on your pool, it uses the new options within a second, and
    ///   from the start of the next run. If the builder has `direct` options, it uses those. It
    ///   follows your pool, and closes with it, as long as the fence exists.
    /// * SQL that asks for READ WRITE, or turns `query_only` off on SQLite, makes its session
    ///   writable. That includes SQL in a `before_acquire` or `after_release` hook.
    /// * On PostgreSQL, `RESET ALL` and `DISCARD ALL` keep a session read-only, except behind a
    ///   pooler in session mode.
    ///
    /// # Errors
    /// [`ErrorKind::Config`](crate::ErrorKind::Config) outside a tokio runtime, or behind a pooler
    /// in transaction mode, which shares its sessions. Behind such a pooler, give your jobs a pool
    /// that logs in as a role of its own:
    ///
    /// ```sql
    /// CREATE ROLE jobs LOGIN PASSWORD '…' IN ROLE service;
    /// ALTER ROLE jobs SET default_transaction_read_only = on;
    /// ```
    pub fn read_only_pool(&self) -> Result<Pool<DB>, Error> {
        self.read_only_pool_inner()
    }

    /// Returns the pool, for request handlers and other writes that need no fencing. `why`
    /// documents the call for readers of your code.
    ///
    /// Writes through this pool are not fenced.
    ///
    /// A job cannot take a pool as a parameter, but it can take a struct that contains one. To keep
    /// the pool away from jobs altogether, move it into the fence. Request handlers then get it
    /// from `unfenced`, which is easy to search for.
    ///
    /// ```rust,no_run
    /// struct AppState {
    ///     fence: fence_runtime::Fence<sqlx::Postgres>,
    /// }
    ///
    /// fn pool(state: &AppState) -> sqlx::PgPool {
    ///     state.fence.unfenced("HTTP handlers")
    /// }
    /// ```
    #[must_use]
    pub fn unfenced(&self, why: &'static str) -> Pool<DB> {
        tracing::trace!(why, "pool lent unfenced");
        self.shared.pool.clone()
    }
}

/// # Shut down
impl<DB: Backend> Fence<DB> {
    #[doc = include_str!("shutdown.md")]
    pub async fn shutdown(&self, grace: Duration) -> Vec<Unfinished> {
        compiled::shutdown(self, grace).instrument(self.shared.telemetry.fence_span()).await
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
}

/// # Repeat a job without a schedule
impl<DB: Backend> Fence<DB> {
    /// Runs a job repeatedly until [`shutdown`](Self::shutdown), or until the pool is closed.
    /// `pause` is the delay between runs, less up to 10 % of jitter. After a skipped or failed run
    /// it is at least a second.
    ///
    /// Every replica can call this, and one at a time gets the lease. Each has its own delay, so
    /// without `every` three replicas run a short job about three times per `pause`. A short delay,
    /// or the option `wait`, lets a new version take over soon after a deploy.
    ///
    /// A job with `backoff` or `max_attempts` is skipped until its next retry. For jobs with `cron`
    /// or `every`, prefer the [`scheduler`](Self::scheduler), which does not poll each job.
    ///
    /// The loop waits for a postponement, and carries out no `trigger`, `rerun` or `retry`. Errors
    /// and panics do not end it. Each run is [logged](crate::manual::monitoring#logs).
    ///
    /// A job that borrows needs `async move` around the call, and no `move` before the closure:
    ///
    /// ```no_run
    /// # use std::{sync::Arc, time::Duration};
    /// # use fence_runtime::{Error, Fence, FenceCtx, fenced_job};
    /// # use sqlx::Postgres;
    /// # struct Deps;
    /// # #[fenced_job(lease = "admin:reconciliation")]
    /// # async fn reconcile(ctx: &FenceCtx<Postgres>, deps: &Deps) -> Result<(), Error> { Ok(()) }
    /// # async fn example(fence: Fence<Postgres>, deps: Arc<Deps>) -> std::io::Result<()> {
    /// let jobs = fence.clone();
    /// tokio::spawn(async move {
    ///     jobs.repeat(Duration::from_secs(60), || reconcile(&deps)).await;
    /// });
    /// tokio::signal::ctrl_c().await?;
    /// fence.shutdown(Duration::from_secs(20)).await;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Cancel safety
    /// As [`run`](Self::run).
    pub fn repeat<J, F>(
        &self,
        pause: Duration,
        job: F,
    ) -> impl Future<Output = ()> + Send + use<DB, J, F>
    where
        J: FencedJob<Db = DB>,
        F: FnMut() -> J + Send,
    {
        self.repeat_inner(pause, job)
    }
}

/// # Delete expired rows
impl<DB: Backend> Fence<DB> {
    #[doc = include_str!("retention.md")]
    pub async fn prune(&self) -> Result<(), Error> {
        compiled::prune_everything(&self.shared).await
    }

    /// Ends the delay before background pruning. For fence's own tests.
    #[cfg(feature = "testing")]
    #[doc(hidden)]
    pub fn skip_pruning_delay(&self) {
        self.shared.pruning.wake.notify_one();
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
