//! Tokio runtimes that end, stand still or take turns under a fence.

use std::time::Duration;

use fence_runtime::Error;
use fence_tests::{
    alone::{assert_idle, pool_of_one},
    app::{RUNS, count, insert, on},
    conformance,
    jobs::{free_soon, job, token_of},
    servers::TestDb,
    stepper::within,
};

use crate::tx::outcome::LEASE;

conformance! { on postgres, sqlite, mysql, mariadb:
    a_transaction_that_is_dropped_outside_the_runtime,
    a_runtime_that_is_dropped_under_a_run,
    a_run_that_is_dropped_on_a_runtime_that_nobody_drives,
}

mod on_a_server {
    use super::*;

    conformance! { on postgres, mysql, mariadb:
        runtimes_that_take_turns,
        runtimes_that_take_turns_leave_no_tasks_behind,
    }
}

async fn a_transaction_that_is_dropped_outside_the_runtime<D: TestDb>(db: D) {
    let (fence, pool) = pool_of_one(&db).await;
    for begun in [true, false] {
        let result = within(
            "the run",
            fence.run(job(LEASE, move |ctx| {
                Box::pin(async move {
                    if begun {
                        let mut tx = ctx.begin().await?;
                        insert::<D>(&mut tx, 2).await.unwrap();
                        std::thread::scope(|scope| scope.spawn(move || drop(tx)).join()).unwrap();
                    } else {
                        let mut read = ctx.read().await?;
                        on::<D>(read.executor(), "SELECT count(*) FROM runs").await.unwrap();
                        std::thread::scope(|scope| scope.spawn(move || drop(read)).join()).unwrap();
                    }
                    Ok::<_, Error>(())
                })
            })),
        )
        .await;
        assert_eq!(result.is_err_and(|error| error.is_uncommitted()), begun);
        assert_eq!(count(&db, 2).await, 0);
        assert_idle(&db, &pool, "dropped on a thread").await;
    }
}

async fn a_runtime_that_is_dropped_under_a_run<D: TestDb>(db: D) {
    db.sql(RUNS).await;
    let (pool, keeper) = (db.options("a"), db.options("a keeper"));
    let other = db.fence_as("b").await;
    let (begun, running) = tokio::sync::oneshot::channel();
    // Like another service in the same process, whose runtime ends in the middle of a fenced
    // transaction.
    let ended = std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()
            .unwrap();
        let fence = runtime.block_on(async {
            let pool =
                sqlx::pool::PoolOptions::<D::Db>::new().max_connections(1).connect_lazy_with(pool);
            let fence = fence_tests::builder(pool).keeper_options(keeper).build().await.unwrap();
            let run = fence.run(
                job(LEASE, move |ctx| {
                    Box::pin(async move {
                        let mut tx = ctx.begin().await?;
                        insert::<D>(&mut tx, 2).await.unwrap();
                        _ = begun.send(());
                        std::future::pending::<()>().await;
                        tx.commit().await
                    })
                })
                .ttl(Duration::from_secs(3600)),
            );
            tokio::spawn(run);
            running.await.unwrap();
            fence
        });
        drop(runtime);
        drop(fence);
    });
    within("the runtime ends", tokio::task::spawn_blocking(move || ended.join()))
        .await
        .unwrap()
        .unwrap();
    // The keeper has a runtime of its own, and still releases the lease.
    assert_eq!(free_soon(&other, LEASE).await, 2);
    assert_eq!(count(&db, 2).await, 0);
    assert_idle(&db, db.pool(), "the runtime has ended").await;
}

async fn a_run_that_is_dropped_on_a_runtime_that_nobody_drives<D: TestDb>(db: D) {
    db.sql(RUNS).await;
    let (pool, keeper) = (db.options("a"), db.options("a keeper"));
    let other = db.fence_as("b").await;
    let (begun, running) = tokio::sync::oneshot::channel();
    let (left, over) = tokio::sync::oneshot::channel();
    let (seen, wait) = std::sync::mpsc::channel::<()>();
    // Like a synchronous program that calls `block_on` once: what the run leaves in the background
    // is never polled.
    let program = std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let fence = runtime.block_on(async {
            let pool =
                sqlx::pool::PoolOptions::<D::Db>::new().max_connections(1).connect_lazy_with(pool);
            let fence = fence_tests::builder(pool).keeper_options(keeper).build().await.unwrap();
            let run = fence.run(
                job(LEASE, move |ctx| {
                    Box::pin(async move {
                        let mut tx = ctx.begin().await?;
                        insert::<D>(&mut tx, 2).await.unwrap();
                        _ = begun.send(());
                        std::future::pending::<()>().await;
                        tx.commit().await
                    })
                })
                .ttl(Duration::from_secs(3600)),
            );
            tokio::select! {
                _ = run => unreachable!("the job never ends"),
                reached = running => reached.unwrap(),
            }
            fence
        });
        left.send(()).unwrap();
        _ = wait.recv();
        drop((fence, runtime));
    });
    within("the run is dropped", over).await.unwrap();
    assert_eq!(free_soon(&other, LEASE).await, 2);
    assert_eq!(count(&db, 2).await, 0);
    _ = seen.send(());
    within("the program ends", tokio::task::spawn_blocking(move || program.join()))
        .await
        .unwrap()
        .unwrap();
}

/// As the tests of a service do that share a fence. The connections that one runtime leaves idle
/// are of no use to another: nobody waits for their sockets any more.
async fn runtimes_that_take_turns<D: TestDb>(db: D) {
    db.sql(RUNS).await;
    let fence = db.fence().await;
    for run in [2, 3, 4] {
        let fence = fence.clone();
        let turn = tokio::task::spawn_blocking(move || {
            let runtime =
                tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
            let done = runtime.block_on(fence.run(job(LEASE, |ctx| {
                Box::pin(async move {
                    ctx.transaction(async |tx| {
                        insert::<D>(tx, run).await.unwrap();
                        Ok::<_, Error>(())
                    })
                    .await
                })
            })));
            // It lives on, and nobody drives it.
            std::mem::forget(runtime);
            done
        });
        within("a run on a runtime of its own", turn).await.unwrap().unwrap();
        assert_eq!(count(&db, run).await, 1);
    }
}

/// A task on each runtime closes idle connections: one, however often the runtimes take turns.
async fn runtimes_that_take_turns_leave_no_tasks_behind<D: TestDb>(db: D) {
    const TURNS: usize = 20;
    let fence = db.fence().await;
    let other =
        tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    for _ in 0..TURNS {
        fence.run(token_of(LEASE)).await.unwrap();
        other.spawn(fence.run(token_of(LEASE))).await.unwrap().unwrap();
    }
    let tasks = other.metrics().num_alive_tasks();
    other.shutdown_background();
    assert!(tasks < TURNS / 2, "{tasks} tasks");
}
