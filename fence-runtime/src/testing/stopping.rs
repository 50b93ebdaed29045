//! A pause at a chosen moment, and the end of a delay without waiting for it.

use super::{
    Failure,
    takeover::paused_at,
    trial::{RunResult, in_time},
};
use crate::{
    backend::{Backend, testing::end_delays},
    error::Error,
    fence::Fence,
    job::FencedJob,
    model::{
        fault::{Fault, Point},
        lease::LeaseName,
    },
};

/// Runs `job`, and tells it at `point` that an operator has paused it. Returns the run's result.
/// The pause is not stored, so `fence.run` then continues the work. Needs the feature `testing`.
///
/// ```rust,no_run
/// # #[cfg(feature = "testing")] mod example {
/// # use fence_runtime::{Error, Fence, FenceCtx, fenced_job};
/// # #[fenced_job(lease = "payout:{id}", once = "pay")]
/// # async fn pay_out(_ctx: &FenceCtx<sqlx::Postgres>, id: i64) -> Result<i64, Error> { Ok(id) }
/// # async fn test(fence: Fence<sqlx::Postgres>) -> anyhow::Result<()> {
/// use fence_runtime::testing::{self, Point};
///
/// let stopped = testing::pause(&fence, pay_out(8), Point::AfterTransaction(1)).await?;
/// assert!(stopped.is_err());
/// # Ok(())
/// # }}
/// ```
///
/// If a fenced transaction is open at `point`, the job is told at the next point where none is.
///
/// # Errors
/// Fails if the job ends without reaching `point`, or all this takes more than a minute.
pub async fn pause<J: FencedJob>(
    fence: &Fence<J::Db>,
    job: J,
    point: Point,
) -> Result<RunResult<J>, Failure> {
    let name = job.name();
    let result = in_time(Box::pin(async {
        let (mut trial, run) = paused_at(fence, job, point).await?;
        run.lease.note_pause(Some("by `testing::pause`"));
        trial.injector.resume();
        Ok(trial.finish().await)
    }));
    result.await.map_err(|cause| Failure {
        job: name,
        scenario: Some((Fault::Takeover, point)),
        cause,
    })
}

/// Ends the [postponements](crate::FenceCtx::postpone) and backoffs of a lease's work, so that a
/// test need not wait. Returns how many units of work were waiting. Needs the feature `testing`.
///
/// `run` reports in its error that a job has postponed its work or given it up:
///
/// ```rust,no_run
/// # #[cfg(feature = "testing")] mod example {
/// # use fence_runtime::{Error, Fence, FenceCtx, fenced_job};
/// # #[fenced_job(lease = "payout:{id}", once = "pay")]
/// # async fn pay_out(_ctx: &FenceCtx<sqlx::Postgres>, id: i64) -> Result<i64, Error> { Ok(id) }
/// # async fn test(fence: Fence<sqlx::Postgres>) -> anyhow::Result<()> {
/// use fence_runtime::testing;
///
/// // The mock bank throttles the first call, and refuses the second.
/// assert!(fence.run(pay_out(7)).await.unwrap_err().is_postponed());
/// assert_eq!(testing::make_due(&fence, &"payout:7".parse()?).await?, 1);
/// assert!(fence.run(pay_out(7)).await.unwrap_err().is_given_up());
/// # Ok(())
/// # }}
/// ```
///
/// # Errors
/// [`ErrorKind::Database`](crate::ErrorKind::Database).
pub async fn make_due<DB: Backend>(fence: &Fence<DB>, lease: &LeaseName) -> Result<u64, Error> {
    let failed = "the work could not be made due";
    fence.shared.ask(failed, lease.clone(), |link, lease| Box::pin(end_delays(link, lease))).await
}
