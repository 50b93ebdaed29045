//! A pause at a chosen moment, and the end of a delay without waiting for it.

use super::{
    Failure,
    takeover::paused_at,
    trial::{RunResult, in_time},
};
use crate::{
    backend::{Backend, testing::end_delays},
    compiled,
    error::Error,
    fence::Fence,
    job::FencedJob,
    model::{
        fault::{Fault, Point},
        lease::LeaseName,
    },
};

/// Runs `job`, and tells it at `point` that an operator has paused it. Returns the run's result.
/// The pause is not stored, so `fence.run` then continues the work.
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
/// test need not wait. Returns how many units of work were waiting.
///
/// # Errors
/// [`ErrorKind::Database`](crate::ErrorKind::Database).
pub async fn make_due<DB: Backend>(fence: &Fence<DB>, lease: &LeaseName) -> Result<u64, Error> {
    compiled::make_due(fence, lease).await
}

pub(crate) async fn make_due_inner<DB: Backend>(
    fence: &Fence<DB>,
    lease: &LeaseName,
) -> Result<u64, Error> {
    let failed = "the work could not be made due";
    fence.shared.ask(failed, lease.clone(), |link, lease| Box::pin(end_delays(link, lease))).await
}
