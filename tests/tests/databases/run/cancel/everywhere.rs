//! Drops a future at its n-th poll, for every n until the future ends before it is dropped.

use std::panic::AssertUnwindSafe;

use fence_runtime::{Error, Fence, FenceBuilder, RunError};
use fence_tests::{
    alone::{assert_idle, pool_of_one, pool_of_one_with},
    app::{RUNS, eventually},
    conformance,
    cut::cut,
    jobs::{free_soon, job, token_of},
    servers::TestDb,
    stepper::within,
};
use futures_util::FutureExt;
use sqlx::{Pool, pool::PoolOptions};

use super::{HOUR, LEASE, everything, transactions};

conformance! { on postgres, sqlite, mysql, mariadb:
    a_job_that_is_dropped,
    a_run_that_is_dropped,
    a_run_with_receipts_that_is_dropped,
    a_job_that_panics,
    a_runtime_that_is_dropped,
}

mod with_a_rollback_journal {
    use super::*;

    conformance! { on sqlite_rollback: a_run_that_is_dropped }
}

/// How many tokens a round may use up in which an acquire is dropped: one more than otherwise. The
/// dropped acquire may arrive after the next run has ended, and the keeper then releases the lease.
/// Because of that, the runs of such a round wait for the lease.
const LATE: i64 = 3;

/// Calls `round` for each poll at which its future can be dropped. `round` gets the number of that
/// poll and the first `run_id` to write; it returns true if the future ended before it was dropped.
/// After each round the lease must be free and the connection clean, each transaction written as a
/// whole or not at all, and nothing may be written later.
async fn at_every_poll<D: TestDb>(
    db: &D,
    what: &str,
    (next, pool): (&Fence<D::Db>, &Pool<D::Db>),
    tokens: i64,
    mut round: impl AsyncFnMut(usize, i64) -> bool,
) {
    // At least so many polls are tried. One transaction alone has more, but where the answers
    // arrive before the next poll, a round may end in fewer.
    const LEAST: usize = 6;
    let (mut at, mut token, mut whole) = (0, 0, false);
    while !whole || at < LEAST {
        let (first, what) = (1000 + 10 * at as i64, format!("{what}, at poll {at}"));
        whole = within(&what, round(at, first)).await;
        let free = free_soon(next, LEASE).await;
        assert!(free > token && free <= token + tokens, "{what}: token {free} after {token}");
        token = free;
        // No commit is in flight any more: the lease would not be free.
        let there = transactions(db, first, &what).await;
        assert!(!whole || there == 3, "{what}: done, and {there} committed");
        assert_idle(db, pool, &what).await;
        assert_eq!(
            transactions(db, first, &what).await,
            there,
            "{what}: something was written later"
        );
        at += 1;
    }
    println!("{what}: dropped at each of {at} polls");
}

async fn a_job_that_is_dropped<D: TestDb>(db: D) {
    let (fence, pool) = pool_of_one(&db).await;
    at_every_poll(&db, "a job", (&fence, &pool), 2, async |at, first| {
        let run = fence.run(
            job(LEASE, move |ctx| {
                Box::pin(async move {
                    Ok(cut(at, everything::<D>(ctx, first)).await.transpose()?.is_some())
                })
            })
            .ttl(HOUR),
        );
        let result: Result<bool, RunError<Error>> = run.await;
        match result {
            Ok(whole) => whole,
            Err(error) => {
                let there = transactions(&db, first, "a job").await;
                assert!(
                    error.is_uncommitted() && there < 3,
                    "at poll {at}, {there} committed: {error}"
                );
                false
            }
        }
    })
    .await;
}

async fn a_run_that_is_dropped<D: TestDb>(db: D) {
    run_dropped(&db, |builder| builder).await;
}

async fn a_run_with_receipts_that_is_dropped<D: TestDb>(db: D) {
    let fence = run_dropped(&db, |builder| builder.receipts()).await;
    // A dropped run leaves its receipts to the next run of its lease.
    _ = fence.run(token_of(LEASE)).await.unwrap();
    eventually("no receipt is left", async || {
        db.int("SELECT count(*) FROM fenced_job_receipts").await == 0
    })
    .await;
}

async fn run_dropped<D: TestDb>(
    db: &D,
    more: impl FnOnce(FenceBuilder<D::Db>) -> FenceBuilder<D::Db>,
) -> Fence<D::Db> {
    let (fence, pool) = pool_of_one_with(db, more).await;
    at_every_poll(db, "a run", (&fence, &pool), LATE, async |at, first| {
        let run = fence
            .run(job(LEASE, move |ctx| Box::pin(everything::<D>(ctx, first))).ttl(HOUR).wait(HOUR));
        cut(at, run).await.map(Result::unwrap).is_some()
    })
    .await;
    fence
}

async fn a_job_that_panics<D: TestDb>(db: D) {
    let (fence, pool) = pool_of_one(&db).await;
    at_every_poll(&db, "a panic", (&fence, &pool), 2, async |at, first| {
        let run = fence.run(
            job(LEASE, move |ctx| {
                Box::pin(async move {
                    let mut left = at;
                    let mut inner = std::pin::pin!(everything::<D>(ctx, first));
                    // Panics while `inner` is still alive, so that the unwinding drops it.
                    std::future::poll_fn(|context| {
                        assert!(left > 0, "of the test");
                        left -= 1;
                        inner.as_mut().poll(context)
                    })
                    .await
                })
            })
            .ttl(HOUR),
        );
        match AssertUnwindSafe(run).catch_unwind().await {
            Ok(result) => result.map(|()| true).unwrap(),
            Err(panic) => {
                assert_eq!(panic.downcast_ref::<&str>(), Some(&"of the test"), "at poll {at}");
                false
            }
        }
    })
    .await;
}

/// The runtime ends in the middle of a run, as when a service exits: its background tasks are never
/// polled again.
async fn a_runtime_that_is_dropped<D: TestDb>(db: D) {
    db.sql(RUNS).await;
    let next = db.fence().await;
    at_every_poll(&db, "a runtime", (&next, db.pool()), LATE, async |at, first| {
        let (options, keeper) = (db.options("a"), db.options("a keeper"));
        let service = std::thread::spawn(move || {
            let runtime =
                tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
            runtime.block_on(async {
                let pool =
                    PoolOptions::<D::Db>::new().max_connections(1).connect_lazy_with(options);
                let fence =
                    fence_tests::builder(pool).keeper_options(keeper).build().await.unwrap();
                let run = fence.run(
                    job(LEASE, move |ctx| Box::pin(everything::<D>(ctx, first)))
                        .ttl(HOUR)
                        .wait(HOUR),
                );
                let mut run = Box::pin(run);
                let whole = cut(at, run.as_mut()).await.map(Result::unwrap).is_some();
                if !whole {
                    // The run must still be alive when its runtime ends.
                    tokio::spawn(run);
                }
                whole
            })
        });
        tokio::task::spawn_blocking(move || service.join()).await.unwrap().unwrap()
    })
    .await;
}
