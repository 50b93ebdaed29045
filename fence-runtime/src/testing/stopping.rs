//! A pause at a chosen moment, and the end of a delay without waiting for it.

use super::{
    Failure,
    takeover::paused_at,
    trial::{RunResult, in_time},
};
use crate::{
    base::{
        error::Error,
        model::{
            fault::{Fault, Point},
            lease::LeaseName,
        },
    },
    db::Backend,
    fence::Fence,
    job::FencedJob,
    testing::sql::end_delays,
};

#[doc = page!("api/testing.pause")]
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

#[doc = page!("api/testing.make_due")]
pub async fn make_due<DB: Backend>(fence: &Fence<DB>, lease: &LeaseName) -> Result<u64, Error> {
    let failed = "the work could not be made due";
    fence
        .shared
        .run_query(failed, lease.clone(), |link, lease| Box::pin(end_delays(link, lease)))
        .await
}
