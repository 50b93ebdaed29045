//! A takeover at a chosen moment.

use std::sync::Arc;

use super::{
    Failure,
    trial::{RunResult, Trial, beside_paused_run, revoke},
};
use crate::{
    fence::Fence,
    job::FencedJob,
    model::fault::{Fault, Point},
    state::active_run::Run,
};

/// Runs `job` until `point`, pauses it, revokes its lease, awaits `meanwhile`, and resumes the job.
/// Needs the feature `testing`.
///
/// Use it to see a stale write rejected. It returns the results of the job and of `meanwhile`,
/// which is usually `fence.run(successor)`.
///
/// ```rust,no_run
/// # #[cfg(feature = "testing")] mod example {
/// # use fence_runtime::{Error, Fence, FenceCtx, fenced_job};
/// # #[fenced_job(lease = "tenant:{tenant}:billing")]
/// # async fn bill(_ctx: &FenceCtx<sqlx::Postgres>, tenant: i64) -> Result<i64, Error> {
/// #     Ok(tenant)
/// # }
/// # async fn test(fence: Fence<sqlx::Postgres>) {
/// use fence_runtime::testing::{self, Point};
///
/// let point = Point::BeforeTransaction(1);
/// let (old, new) = testing::takeover(&fence, bill(7), point, fence.run(bill(7))).await.unwrap();
/// assert!(old.unwrap_err().is_lost());
/// assert!(new.is_ok());
/// # }}
/// ```
///
/// Reads, transactions and effects are numbered separately, from 1. Transactions of
/// [other drivers](crate::FenceCtx::on) count too.
///
/// Wrap a `cron` job and its successor in [`occurrence`](super::occurrence()). Without that
/// wrapper, `takeover` rejects the job.
///
/// A takeover waits for open fenced transactions, and on SQLite for reads too. If one is open at
/// `point`, the job pauses at the next point where none is.
///
/// # Errors
/// Fails if the job ends without reaching `point`, the revocation fails, or all this takes more
/// than a minute.
pub async fn takeover<J: FencedJob, T>(
    fence: &Fence<J::Db>,
    job: J,
    point: Point,
    meanwhile: impl Future<Output = T>,
) -> Result<(RunResult<J>, T), Failure> {
    let (name, scenario) = (job.name(), Some((Fault::Takeover, point)));
    let results = beside_paused_run(Box::pin(async {
        let (mut trial, run) = paused_at(fence, job, point).await?;
        revoke(fence, &run).await?;
        let value = meanwhile.await;
        Ok((trial.resume(&run).await, value))
    }));
    results.await.map_err(|cause| Failure { job: name, scenario, cause })
}

/// Runs the job until the first point from `point` on at which it holds no lock.
pub(super) async fn paused_at<'a, J: FencedJob + 'a>(
    fence: &Fence<J::Db>,
    job: J,
    point: Point,
) -> Result<(Trial<'a, J>, Arc<Run>), String> {
    if let Ok(policy) = job.work().policy(job.name()) {
        let fix = "Wrap the job and its successor in `testing::occurrence`";
        if policy.schedule.is_some_and(|schedule| schedule.interval().is_none()) {
            return Err(format!("a `cron` job waits for its next occurrence. {fix}"));
        }
        // Otherwise the test would fail only at some times of the day.
        if policy.delay > 0 {
            return Err(format!("a job with `delay` waits after each period. {fix}"));
        }
    }
    let plan = Some((Fault::Takeover, point));
    let mut trial = Trial::new(fence, job.options(), job.work(), job, plan);
    let run = trial.pause().await?;
    Ok((trial, run))
}
