//! `ctx.cancellation_token()`, as a helper that knows nothing of fence uses it.

use std::time::Duration;

use fence_runtime::{Error, Fence, LeaseName, OnLost, RunError, Work};
use fence_tests::{
    conformance,
    jobs::{job, token_of},
    parked::{HOUR, OFTEN},
    servers::TestDb,
    stepper::within,
};
use tokio::{sync::oneshot, task::JoinHandle};
use tokio_util::sync::CancellationToken;

conformance! { on postgres, sqlite, mysql, mariadb: work_that_stops_for_the_token_is_not_done }

mod logic {
    use super::*;

    conformance! { on sqlite:
        a_job_that_blocks_its_thread_sees_the_stop,
        a_token_that_is_taken_after_the_stop_is_cancelled,
        a_helper_cancels_only_its_own_token,
        the_tasks_of_a_dropped_job_are_told,
    }
}

const LEASE: &str = "mailing";

type Run = JoinHandle<Result<(), RunError<Error>>>;

fn work() -> Work {
    Work::once("mail")
}

/// Starts a job whose helper returns `Ok` when its token is cancelled.
async fn start<D: TestDb>(fence: &Fence<D::Db>, on_lost: OnLost) -> (Run, CancellationToken) {
    let (started, token) = oneshot::channel();
    let mailing = job(LEASE, |ctx| {
        let stop = ctx.cancellation_token();
        _ = started.send(stop.clone());
        Box::pin(async move {
            stop.cancelled().await;
            Ok(())
        })
    });
    let run = tokio::spawn(fence.run(mailing.ttl(HOUR).renew(OFTEN).on_lost(on_lost).work(work())));
    (run, token.await.unwrap())
}

async fn work_that_stops_for_the_token_is_not_done<D: TestDb>(db: D) {
    let lease = &LeaseName::new(LEASE).unwrap();
    for cause in ["shutdown", "pause", "loss"] {
        let fence = db.fence().await;
        let (run, token) = start::<D>(&fence, OnLost::Signal).await;
        assert!(!token.is_cancelled());
        match cause {
            "shutdown" => assert!(fence.shutdown(HOUR).await.is_empty()),
            "pause" => fence.admin().pause(lease, "a test").await.unwrap(),
            _ => _ = db.expire(LEASE).await,
        }
        let error = within("it stops", run).await.unwrap().unwrap_err();
        assert!(if cause == "loss" { error.is_lost() } else { error.is_uncommitted() }, "{error}");
        db.fence().await.admin().resume(lease, "a test").await.unwrap();
    }
    db.fence().await.run(token_of(LEASE).work(work())).await.unwrap();
}

async fn a_job_that_blocks_its_thread_sees_the_stop<D: TestDb>(db: D) {
    let fence = db.fence().await;
    let (started, has_started) = oneshot::channel();
    let blocks = job(LEASE, |ctx| {
        let stop = ctx.cancellation_token();
        _ = started.send(());
        Box::pin(async move {
            while !stop.is_cancelled() {
                std::thread::sleep(Duration::from_millis(1));
            }
            Ok::<_, Error>(())
        })
    });
    let run = fence.run(blocks.ttl(HOUR).work(work()));
    let runtime = tokio::runtime::Handle::current();
    let run = tokio::task::spawn_blocking(move || runtime.block_on(run));
    has_started.await.unwrap();
    within("it stops", fence.shutdown(HOUR)).await;
    assert!(run.await.unwrap().unwrap_err().is_uncommitted());
}

async fn a_token_that_is_taken_after_the_stop_is_cancelled<D: TestDb>(db: D) {
    use futures_util::FutureExt;

    let fence = db.fence().await;
    let in_job = fence.clone();
    let late = job(LEASE, |ctx| {
        Box::pin(async move {
            assert!(in_job.shutdown(HOUR).now_or_never().is_none());
            assert!(ctx.cancellation_token().is_cancelled());
            Ok::<_, Error>(())
        })
    });
    assert!(fence.run(late.ttl(HOUR).work(work())).await.unwrap_err().is_uncommitted());
}

async fn a_helper_cancels_only_its_own_token<D: TestDb>(db: D) {
    let finishes = job(LEASE, |ctx| {
        Box::pin(async {
            ctx.cancellation_token().cancel();
            let other = ctx.cancellation_token();
            assert!(!other.is_cancelled());
            Ok::<_, Error>(other)
        })
    });
    let of_task = db.fence().await.run(finishes.ttl(HOUR).work(work())).await.unwrap();
    assert!(of_task.is_cancelled(), "the run has ended");
}

async fn the_tasks_of_a_dropped_job_are_told<D: TestDb>(db: D) {
    let fence = db.fence().await;
    let (run, token) = start::<D>(&fence, OnLost::Drop).await;
    run.abort();
    within("the token is cancelled", token.cancelled()).await;
}
