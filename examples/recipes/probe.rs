// Checks that this replica can run jobs, by running an empty one on a lease of its own.
//
// If the replicas also serve requests, alert on the result instead of stopping their traffic.
// Each pod's name leaves a lease row, and each call is a run in the log, metrics and history.

use fence_runtime::{Error, ErrorKind, Fence, FenceCtx, RunError, fenced_job};
use sqlx::Postgres;

#[fenced_job(lease = "probe:{pod}")]
async fn probe(_: &FenceCtx<Postgres>, pod: String) -> Result<(), Error> {
    Ok(())
}

async fn can_run_jobs(fence: &Fence<Postgres>, pod: &str) -> bool {
    match fence.start(probe(pod.to_owned())).await {
        Ok(run) => run.await.is_ok(),
        // A failover that has lost commits sets the token of every probe back.
        Err(RunError::Fence(error)) => error.kind() == ErrorKind::TokenSetBack,
        // A pause or an overlapping probe is no failure.
        Err(error) => error.is_skipped(),
    }
}
