//! Citus reports a wait for a worker as a wait for the client.

use std::{future::pending, time::Duration};

use fence_runtime::sqlx::PgConnection;
use fence_tests::{
    app::eventually,
    citus::Citus,
    jobs::{free_soon, job, token_of},
    parked::HOUR,
};

use crate::support::{Route, TestJob, debit, open};

const SLOW: &str = "SELECT pg_sleep(10) FROM ledger";

/// Lets the lease expire once the job's statement looks stalled.
async fn expire_during(citus: &Citus, statement: &str) {
    let stalled = format!(
        "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database()
         AND query = '{statement}' AND state_change < now() - interval '5 seconds'"
    );
    eventually(statement, async || citus.int(&stalled).await == 1).await;
    citus.sql("UPDATE fenced_job_leases SET leased_until = now()").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slow_distributed_query_is_not_silent() {
    let citus = open().await;
    citus.sql(debit(&citus, 0).await).await;
    // The session is checked four times in each TTL.
    let slow = Route::Step.job(&citus, "a", SLOW, None).ttl(Duration::from_secs(6));
    citus.fence().await.run(slow).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_contender_does_not_end_a_slow_distributed_query() {
    let citus = open().await;
    citus.sql(debit(&citus, 0).await).await;
    let contender = citus.fence().await;
    let slow = Route::Complete.job(&citus, "a", SLOW, None).ttl(HOUR);
    let run = citus.fence().await.start(slow).await.unwrap();
    expire_during(&citus, SLOW).await;
    assert!(contender.run(token_of("a")).await.unwrap_err().is_contended());
    run.await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_contender_ends_a_stalled_distributed_copy() {
    const COPY: &str = "COPY ledger FROM STDIN";
    let citus = open().await;
    let stalls: TestJob = job("a", |ctx| {
        Box::pin(ctx.transaction(async |tx| {
            let conn: &mut PgConnection = tx.connection();
            let _copy = conn.copy_in_raw(COPY).await?;
            pending().await
        }))
    });
    let _run = citus.fence().await.start(stalls.ttl(HOUR)).await.unwrap();
    expire_during(&citus, COPY).await;
    assert_eq!(free_soon(&citus.fence().await, "a").await, 2);
}
