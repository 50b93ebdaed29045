//! A process that uses many lease names still detects a set-back token of a lease in use.

use std::{future::pending, time::Duration};

use fence_runtime::{Error, ErrorKind, RunError, Work};
use fence_tests::{
    conformance,
    jobs::{job, token_of},
    servers::TestDb,
};

conformance! { on postgres, sqlite, mysql, mariadb: only_idle_leases_are_forgotten }

async fn only_idle_leases_are_forgotten<D: TestDb>(db: D) {
    let (fence, year) = (db.fence().await, Duration::from_hours(365 * 24));
    fence.run(token_of("idle")).await.unwrap();
    let running = job::<D::Db, (), Error>("running", |_| Box::pin(pending()));
    let scheduled = || token_of("scheduled").work(Work::every(year, Duration::ZERO));
    let flood = async {
        let progress = "SELECT count(*) + count(succeeded_at) FROM fenced_job_leases";
        while db.int(progress).await < 4 + 3 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        for order in 0..60_000 {
            // Rejected after its name is registered, and before any query.
            let invalid = token_of(order.to_string()).work(Work::unnamed().max_attempts(0));
            fence.run(invalid).await.unwrap_err();
            if order % 500 == 0 {
                tokio::task::yield_now().await;
            }
        }
    };
    tokio::select! {
        ended = fence.run(running) => panic!("{ended:?}"),
        () = fence.repeat(year, || token_of("repeated")) => unreachable!(),
        () = fence.scheduler().job(scheduled).run() => unreachable!(),
        () = flood => {}
    }
    db.sql("DELETE FROM fenced_job_leases").await;
    let mut detected = Vec::new();
    for lease in ["idle", "running", "repeated", "scheduled"] {
        let result = fence.run(token_of(lease)).await;
        if matches!(result, Err(RunError::Fence(e)) if e.kind() == ErrorKind::TokenSetBack) {
            detected.push(lease);
        }
    }
    assert_eq!(detected, ["running", "repeated", "scheduled"]);
}
