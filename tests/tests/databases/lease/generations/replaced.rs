//! The caller of a run can tell whether a newer plan has replaced it.

use fence_runtime::{OnLost, Work};
use fence_tests::{
    conformance,
    jobs::{free_soon, job},
    stepper::within,
};
use tokio::sync::oneshot;

use super::*;

conformance! { on postgres, sqlite, mysql, mariadb:
    a_replaced_plan_is_superseded_but_no_skip,
    any_other_loss_is_not,
}

/// Runs a job, lets `meanwhile` take its lease, and returns the run's error. The job then either
/// writes, or only returns.
async fn lost<DB: Backend>(
    fence: &Fence<DB>,
    generation: Option<i64>,
    writes: bool,
    meanwhile: impl Future<Output = ()>,
) -> RunError<Error> {
    let (started, has_started) = oneshot::channel();
    let (resume, resumed) = oneshot::channel::<()>();
    let mut old = job(LEASE, move |ctx| {
        Box::pin(async move {
            _ = started.send(());
            _ = resumed.await;
            if writes { ctx.transaction(async |_| Ok(())).await } else { Ok::<_, Error>(()) }
        })
    });
    if let Some(generation) = generation {
        old = old.generation(generation);
    }
    let work = Work::once(format!("plan:{generation:?}"));
    let run = tokio::spawn(fence.run(old.ttl(HOUR).on_lost(OnLost::Signal).work(work)));
    has_started.await.unwrap();
    meanwhile.await;
    drop(resume);
    within("it ends", run).await.unwrap().unwrap_err()
}

/// The new plan has ended before the old one looks, so the lease's row no longer shows the cause.
async fn a_replaced_plan_is_superseded_but_no_skip<D: TestDb>(db: D) {
    let (own, other) = (db.fence_as("a").await, db.fence_as("b").await);
    let mut generation = 0;
    for replica in [&own, &other] {
        for writes in [true, false] {
            generation += 2;
            let newer = async {
                replica.run(plan(generation + 1)).await.unwrap();
                free_soon(replica, LEASE).await;
            };
            let error = lost(&own, Some(generation), writes, newer).await;
            assert!(error.is_superseded() && error.is_lost() && !error.is_skipped(), "{error}");
            assert!(error.to_string().contains("superseded by a newer generation"), "{error}");
        }
    }
}

async fn any_other_loss_is_not<D: TestDb>(db: D) {
    let (own, other) = (db.fence_as("a").await, db.fence_as("b").await);
    let resumes_the_plan = async {
        db.expire(LEASE).await;
        other.run(plan(1)).await.unwrap();
    };
    let error = lost(&own, Some(1), true, resumes_the_plan).await;
    assert!(error.is_lost() && !error.is_superseded(), "{error}");

    // A job without a generation has only given way.
    other.released().await;
    let error = lost(&own, None, true, async { _ = other.run(plan(2)).await.unwrap() }).await;
    assert!(error.is_lost() && !error.is_superseded(), "{error}");
}
