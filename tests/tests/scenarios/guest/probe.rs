//! The manual's readiness probe.

use fence_runtime::{Error, ErrorKind, Fence, FenceCtx, RunError, fenced_job};
use fence_tests::servers::Cluster;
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

#[tokio::test]
async fn the_probe_fails_while_its_replica_reaches_only_a_standby() {
    let manual = include_str!("../../../../fence-runtime/docs/monitoring.md");
    let example = manual.split("use sqlx::Postgres;\n").nth(1).unwrap();
    assert!(include_str!("probe.rs").contains(example.split("```").next().unwrap()));

    let Cluster { primary, standby, .. } = &Cluster::start().await;
    let pool = primary.pool("web-1");
    let fence = Fence::builder(pool.clone()).migrate().build().await.unwrap();
    assert!(can_run_jobs(&fence, "web-1").await);
    assert!(can_run_jobs(&fence, "web-1").await);
    primary.sql("UPDATE fenced_job_leases SET fence_token = 1").await;
    assert!(can_run_jobs(&fence, "web-1").await);
    fence.admin().pause_all("maintenance").await.unwrap();
    assert!(can_run_jobs(&fence, "web-1").await);

    standby.catch_up(primary).await;
    pool.set_connect_options(standby.options("web-1"));
    primary.stop().await;
    assert!(!can_run_jobs(&fence, "web-1").await);
    standby.promote().await;
    assert!(can_run_jobs(&fence, "web-1").await);
}
