//! The old job stops promptly, although its TTL is an hour.

use std::{future::pending, time::Duration};

use fence_runtime::{Backend, Error, Fence, RunError};
use fence_tests::{
    conformance,
    jobs::job,
    owner::Act,
    parked::{HOUR, Parked},
    servers::TestDb,
    stepper::{Gate, within},
    witness::real_time,
};
use tokio::{task::JoinHandle, time::timeout};

use super::{LEASE, plan, writer};

conformance! { on postgres, sqlite, sqlite_rollback, mysql, mariadb:
    the_same_fence_cancels_without_a_renewal,
    another_fence_cancels_while_the_new_plan_writes,
    a_successors_renewal_does_not_count_for_the_old_holder,
}

/// Runs until it is dropped, with or without an open transaction.
async fn endless<DB: Backend>(
    fence: &Fence<DB>,
    generation: Option<i64>,
    writes: bool,
) -> JoinHandle<Result<(), RunError<Error>>> {
    let gate = Gate::new("the old plan runs");
    let inside = gate.clone();
    let mut old = job(LEASE, move |ctx| {
        Box::pin(async move {
            let _tx = if writes { Some(ctx.begin().await?) } else { None };
            inside.stop().await;
            pending().await
        })
    });
    if let Some(generation) = generation {
        old = old.generation(generation);
    }
    let run = tokio::spawn(fence.run(old.ttl(HOUR)));
    gate.reached().await;
    run
}

/// No renewal can report the loss: a job without a generation renews after 20 minutes, and on
/// SQLite nothing is recorded while the transaction is open.
async fn the_same_fence_cancels_without_a_renewal<D: TestDb>(db: D) {
    let fence = db.fence().await;
    let bystander = Parked::start(&fence, "another lease", HOUR).await;
    for (old, new) in [(None, 1), (Some(1), 2)] {
        let old = endless(&fence, old, old.is_some()).await;
        within("the new plan runs", fence.run(plan(new))).await.unwrap();
        let error = within("the old plan ends", old).await.unwrap().unwrap_err();
        assert!(error.is_lost() && error.to_string().contains("a newer generation"), "{error}");
    }
    bystander.end().await;
}

/// On SQLite, the new plan's transaction blocks the old plan's renewal.
async fn another_fence_cancels_while_the_new_plan_writes<D: TestDb>(db: D) {
    let (fence, other) = (db.fence().await, db.fence_as("other").await);
    real_time(&db, Duration::from_secs(1)).await;
    let old = endless(&other, Some(1), false).await;
    let mut new = writer(&db, &fence, 2).await;
    let ended = timeout(Duration::from_secs(2), old).await.expect("the old plan ends");
    assert!(ended.unwrap().unwrap_err().is_lost());
    new.ok(Act::Commit).await;
    new.end().await.unwrap();
}

/// Both holders of the name are due together, so they are renewed in one batch.
async fn a_successors_renewal_does_not_count_for_the_old_holder<D: TestDb>(db: D) {
    let fence = db.fence().await;
    let old = endless(&fence, Some(1), false).await;
    db.expire(LEASE).await;
    let _new = endless(&fence, Some(1), false).await;
    assert!(within("the old run ends", old).await.unwrap().unwrap_err().is_lost());
}
