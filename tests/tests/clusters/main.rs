//! Failovers of real clusters. `.ci/clusters` starts each cluster, and runs the module of its name.

// Not `required-features`: `.ci/run` passes `--test '*'`, which fails if a target lacks a feature.
#![cfg(feature = "clusters")]

mod cluster;
mod failover;
mod ledger;
mod patroni_async;
mod payouts;
mod stall;

mod patroni_sync {
    use fence_tests::servers::PostgresDb;

    use crate::failover;

    #[tokio::test]
    async fn payouts_survive_failovers() {
        failover::payouts_survive::<PostgresDb>().await;
    }

    #[tokio::test]
    async fn a_control_without_fencing_fails_the_check() {
        failover::control_fails::<PostgresDb>().await;
    }
}

mod group_replication {
    use fence_tests::servers::InnoDb;

    use crate::failover;

    #[tokio::test]
    async fn payouts_survive_failovers() {
        failover::payouts_survive::<InnoDb>().await;
    }

    #[tokio::test]
    async fn a_control_without_fencing_fails_the_check() {
        failover::control_fails::<InnoDb>().await;
    }
}
