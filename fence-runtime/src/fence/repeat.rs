//! Runs a job again and again.

use std::{future::Future, panic::AssertUnwindSafe, time::Duration};

use futures_util::FutureExt;
use tokio::time::timeout;

use super::Fence;
use crate::{
    backend::Backend,
    job::FencedJob,
    limits::jittered,
    model::lease::Lease,
    run::{error::RunError, log, prepared::Caller, run},
    telemetry::reporting::Reporting,
};

/// How long a job that is repeated rests at least after a run that did not succeed, so that it
/// floods neither the database nor the log.
const LEAST_PAUSE_AFTER_FAILURE: Duration = Duration::from_secs(1);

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
    /// Errors and panics do not end the loop. Each run is
    /// [logged](crate::manual::monitoring#logs).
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
        mut job: F,
    ) -> impl Future<Output = ()> + Send + use<DB, J, F>
    where
        J: FencedJob<Db = DB>,
        F: FnMut() -> J + Send,
    {
        let shared = self.shared.clone();
        async move {
            let (caller, mut was_paused) = ((Caller::Repeat, Reporting::detached(true)), false);
            let mut _pinned = None;
            while !shared.is_closing() {
                let (mut name, mut lease, mut has_keys) = ("".into(), None, false);
                let ended = async {
                    let job = job();
                    let work = job.work();
                    (name, has_keys) = (work.job_name(job.name()), work.has_keys());
                    lease = job.lease().lease_name().ok();
                    _pinned = lease.as_ref().map(|lease| shared.seen.pin(lease));
                    run(shared.clone(), job, caller.clone(), None).await.map(|it| it.map(drop))
                };
                // After a panic the closure is called again: what it shares with its jobs must
                // stand that.
                let ended = AssertUnwindSafe(ended).catch_unwind().await;
                let pause = match ended {
                    Ok(Ok(Ok(()))) => pause,
                    // Otherwise the work's row has the delay, and the job's other work goes on.
                    Ok(Ok(Err(RunError::Postponed { delay, .. })))
                        if !has_keys || !shared.has_work_tables() =>
                    {
                        // Jitter takes off up to a tenth.
                        pause.max(delay.div_f64(0.9))
                    }
                    _ => pause.max(LEAST_PAUSE_AFTER_FAILURE),
                };
                log::not_started(&shared.telemetry, &name, lease.as_ref(), &ended, was_paused);
                was_paused = matches!(ended, Ok(Ok(Err(RunError::Paused(_)))));
                drop(ended);
                let _ = timeout(jittered(pause), shared.closing()).await;
            }
        }
    }
}
