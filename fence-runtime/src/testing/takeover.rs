//! A takeover at a chosen moment.

use std::sync::Arc;

use super::{
    Failure,
    trial::{RunResult, Trial, beside_paused_run, revoke},
};
use crate::{
    base::model::fault::{Fault, Point},
    fence::Fence,
    job::FencedJob,
    lease::state::active_run::Run,
};

#[doc = page!("api/testing.takeover")]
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
