//! The recipe for a probe of one replica.

use fence_tests::servers::Cluster;

include!("../../../../examples/recipes/probe.rs");

#[tokio::test]
async fn the_probe_fails_while_its_replica_reaches_only_a_standby() {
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
