//! The promotion of a lagging standby loses commits, and so sets fencing tokens back.

use anyhow::ensure;
use fence_runtime::{Error, ErrorKind, Fence, RunError};
use fence_tests::{
    ReadLeases, fence_program, jobs::job, parked::HOUR, servers::PostgresDb, stepper::within,
};
use sqlx::Postgres;
use tokio::process::Command;

use crate::cluster::{Cluster, eventually};

const LEASES: [&str; 6] = ["report:1", "report:2", "report:3", "report:4", "report:5", "report:6"];
/// Each lease has one run that is replicated, and then runs up to this token that are not.
const HIGHEST_TOKEN: i64 = 4;
const RUNS_BY_TOKEN: &str = "SELECT token, count(*) FROM runs GROUP BY token ORDER BY token";

#[tokio::test]
async fn jobs_stop_after_lost_commits_until_the_floors_are_raised() {
    let cluster = Cluster::<PostgresDb>::with_new_database().await;
    cluster.sql("CREATE TABLE runs (token bigint)").await.unwrap();
    let replica = cluster.replica("a").await;
    run_each_lease(&replica, 1).await;

    cluster.command("lag").await;
    for token in 2..=HIGHEST_TOKEN {
        run_each_lease(&replica, token).await;
    }
    cluster.command("kill").await;
    eventually("the proxy reaches the new primary", async || {
        ensure!(replica.lease_statuses().await?.len() == LEASES.len());
        Ok(())
    })
    .await;

    for lease in LEASES {
        // More attempts than tokens were lost: retries alone must not end the error.
        for _ in 0..=HIGHEST_TOKEN {
            match run(&replica, lease).await {
                Err(RunError::Fence(error)) if error.kind() == ErrorKind::TokenSetBack => {}
                other => panic!("{lease}: expected `TokenSetBack`, got {other:?}"),
            }
        }
    }
    let leases = LEASES.len() as i64;
    assert_eq!(cluster.sql(RUNS_BY_TOKEN).await.unwrap(), [[1, leases]]);

    let mut repair = Command::new(fence_program());
    repair.args(["raise-floor", "--all", &HIGHEST_TOKEN.to_string(), "--yes", "-m", "failover"]);
    assert!(repair.env("DATABASE_URL", &cluster.url).status().await.unwrap().success());
    run_each_lease(&replica, HIGHEST_TOKEN + 1).await;
    let runs = cluster.sql(RUNS_BY_TOKEN).await.unwrap();
    assert_eq!(runs, [[1, leases], [HIGHEST_TOKEN + 1, leases]]);
}

async fn run_each_lease(replica: &Fence<Postgres>, expected_token: i64) {
    for lease in LEASES {
        assert_eq!(run(replica, lease).await.unwrap(), expected_token, "{lease}");
    }
}

/// Runs a job that stores and returns its token.
async fn run(replica: &Fence<Postgres>, lease: &str) -> Result<i64, RunError<Error>> {
    let job = job::<Postgres, _, _>(lease, |ctx| {
        Box::pin(async move {
            let token = ctx.fence_token().get();
            let insert = sqlx::query("INSERT INTO runs VALUES ($1)").bind(token);
            ctx.complete(async |tx| tx.terminal(insert).await).await?;
            Ok(token)
        })
    });
    within(lease, replica.run(job.ttl(HOUR))).await
}
