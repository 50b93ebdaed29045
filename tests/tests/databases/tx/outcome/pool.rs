//! The state of the service's pool does not affect a running job. The fence's own connections are
//! waited for, replaced when the server has ended them, and closed when they are idle.

use std::time::Duration;

use fence_runtime::{Error, Fence, TxOptions};
use fence_tests::{
    app::{RUNS, complete, count, eventually, insert, on},
    conformance,
    jobs::{job, token_of},
    servers::TestDb,
    stepper::within,
};
use sqlx::{Pool, pool::PoolOptions};

use crate::tx::outcome::LEASE;

conformance! { on postgres, sqlite, mysql, mariadb:
    a_pool_that_hands_out_transactions_of_others,
    a_pool_that_has_no_connection_left,
    a_pool_that_is_closed_meanwhile,
}

mod on_a_server {
    fence_tests::conformance! { on postgres, mysql, mariadb:
        when_all_are_in_use_the_next_one_waits,
        a_connection_that_the_server_has_ended_is_replaced,
        connections_live_no_longer_than_the_pools,
        idle_connections_are_closed_whichever_runtime_used_them,
    }
    use super::{
        a_connection_that_the_server_has_ended_is_replaced,
        connections_live_no_longer_than_the_pools,
        idle_connections_are_closed_whichever_runtime_used_them,
        when_all_are_in_use_the_next_one_waits,
    };
}

async fn fence_of<D: TestDb>(db: &D, connections: usize) -> (Fence<D::Db>, Pool<D::Db>) {
    db.sql(RUNS).await;
    let pool = PoolOptions::<D::Db>::new()
        .max_connections(1)
        // `build` must connect within this time too, even on a machine that stands still for a
        // moment.
        .acquire_timeout(Duration::from_secs(4))
        .connect_lazy_with(db.options("a"));
    let builder = fence_tests::builder(pool.clone())
        .keeper_options(db.options("keeper"))
        .fenced_connections(connections);
    (builder.migrate().build().await.unwrap(), pool)
}

/// sqlx 0.9.0 can lend a connection with an open transaction, after a `begin()` that was dropped
/// half-way.
async fn a_pool_that_hands_out_transactions_of_others<D: TestDb>(db: D) {
    let (fence, pool) = fence_of(&db, 1).await;
    let mut stray = pool.acquire().await.unwrap();
    D::run(&mut stray, "BEGIN").await.unwrap();
    drop(stray);
    let run = fence.run(job(LEASE, |ctx| {
        Box::pin(
            async move { ctx.execute(sqlx::query(complete::<D>()).bind(ctx.fence_token())).await },
        )
    }));
    assert_eq!(within("the run", run).await.unwrap().rows(), 1);
}

async fn a_pool_that_has_no_connection_left<D: TestDb>(db: D) {
    let (fence, pool) = fence_of(&db, 1).await;
    let _held = pool.acquire().await.unwrap();
    let run = fence.run(job(LEASE, |ctx| {
        Box::pin(async move {
            ctx.check().await?;
            ctx.read().await?.close().await?;
            ctx.execute(sqlx::query(complete::<D>()).bind(ctx.fence_token())).await
        })
    }));
    assert_eq!(within("the run", run).await.unwrap().rows(), 1);
}

/// As when a service stops: jobs that run may end, and no new one begins.
async fn a_pool_that_is_closed_meanwhile<D: TestDb>(db: D) {
    let (fence, pool) = fence_of(&db, 1).await;
    let run = fence.run(job(LEASE, move |ctx| {
        Box::pin(async move {
            pool.close().await;
            ctx.execute(sqlx::query(complete::<D>()).bind(ctx.fence_token())).await
        })
    }));
    assert_eq!(within("the run", run).await.unwrap().rows(), 1);
    let error = fence.run(token_of(LEASE)).await.unwrap_err();
    assert!(error.to_string().contains("closed pool"), "{error}");
    // The keeper has released the lease all the same.
    assert_eq!(db.fence_as("b").await.run(token_of(LEASE)).await.unwrap(), 2);
}

async fn when_all_are_in_use_the_next_one_waits<D: TestDb>(db: D) {
    let (fence, _) = fence_of(&db, 1).await;
    let run = fence.run(job(LEASE, |ctx| {
        Box::pin(async move {
            let mut first = ctx.begin().await?;
            let error = ctx.begin().await.map(drop).unwrap_err();
            assert!(error.to_string().contains("`fenced_connections`"), "{error}");
            assert!(error.lease().is_some() && !ctx.is_lost());
            // Questions about the lease do not use the connections for transactions.
            ctx.check().await?;
            insert::<D>(&mut first, 2).await.unwrap();
            let second = async { ctx.begin().await?.commit().await };
            let (first, second) = tokio::join!(first.commit(), second);
            first.and(second)
        })
    }));
    within("the run", run).await.unwrap();
    assert_eq!(count(&db, 2).await, 1);
}

/// The connection ends between two transactions, so the job does not notice it.
async fn a_connection_that_the_server_has_ended_is_replaced<D: TestDb>(db: D) {
    let (fence, _) = fence_of(&db, 1).await;
    let view = db.view().clone();
    let run = fence.run(job(LEASE, move |ctx| {
        Box::pin(async move {
            for _ in 0..3 {
                let mut tx = ctx.begin().await?;
                let pid = on::<D>(tx.executor(), D::PID).await.unwrap().int();
                tx.commit().await?;
                assert!(view.terminate(pid as i32).await);
            }
            // On MySQL and MariaDB the idle limit belongs to the session, so it also applies
            // between two transactions.
            if D::NAME != "postgres" {
                let mut tx =
                    ctx.begin_with(TxOptions::new().idle_limit(Duration::from_secs(1))).await?;
                let pid = on::<D>(tx.executor(), D::PID).await.unwrap().int();
                tx.commit().await?;
                eventually("the server ends it", async || {
                    !view.pids("a").await.contains(&(pid as i32))
                })
                .await;
                ctx.begin().await?.commit().await?;
            }
            ctx.read().await?.close().await?;
            Ok::<_, Error>(())
        })
    }));
    within("the run", run).await.unwrap();
}

/// The server's id of the connection that a fenced transaction uses.
async fn backend<D: TestDb>(fence: &Fence<D::Db>) -> i64 {
    let run = fence.run(job(LEASE, |ctx| {
        Box::pin(async move {
            let mut tx = ctx.begin().await?;
            let pid = on::<D>(tx.executor(), D::PID).await.unwrap().int();
            tx.commit().await?;
            Ok::<_, Error>(pid)
        })
    }));
    within("the run", run).await.unwrap()
}

async fn connections_live_no_longer_than_the_pools<D: TestDb>(db: D) {
    drop(db.fence().await);
    for (most, same) in [(Duration::from_secs(3600), true), (Duration::from_nanos(1), false)] {
        let pool =
            PoolOptions::<D::Db>::new().max_lifetime(most).connect_lazy_with(db.options("a"));
        let fence = fence_tests::builder(pool).fenced_connections(1).build().await.unwrap();
        assert_eq!(backend::<D>(&fence).await == backend::<D>(&fence).await, same, "{most:?}");
    }
}

async fn idle_connections_are_closed_whichever_runtime_used_them<D: TestDb>(db: D) {
    drop(db.fence().await);
    let pool = PoolOptions::<D::Db>::new()
        .idle_timeout(Duration::from_secs(1))
        .connect_lazy_with(db.options("a"));
    let fence =
        fence_tests::builder(pool).keeper_options(db.options("keeper")).build().await.unwrap();
    let elsewhere = fence.clone();
    let other = std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(backend::<D>(&elsewhere))
    });
    tokio::task::spawn_blocking(move || other.join()).await.unwrap().unwrap();
    backend::<D>(&fence).await;
    eventually("all are closed", async || db.view().pids("a").await.is_empty()).await;
}
