//! Code that knows nothing of fence works on the pool, and stops at a takeover.

use std::sync::Arc;

use fence_runtime::Protect;
use futures_util::{FutureExt, future::try_join_all};
use sqlx::postgres::PgListener;
use tokio::sync::Mutex;

use super::*;

conformance! { on postgres, mysql, mariadb:
    spawned_tasks_share_a_transaction,
    every_call_returns_the_same_pool,
    concurrent_first_calls_open_one_session,
    the_pool_has_the_size_and_the_session_of_the_service,
    a_protected_table_rejects_the_pool,
}

mod listener {
    use super::*;

    conformance! { on postgres: a_listener_works_until_the_takeover }
}

async fn spawned_tasks_share_a_transaction<D: PoolDb>(db: D) {
    let a = service(&db).await.owner(LEASE).await.unwrap();
    let relay = async || {
        let tx = Arc::new(Mutex::new(a.pool().begin().await.unwrap()));
        let tasks = (0..3).map(|_| {
            let tx = tx.clone();
            tokio::spawn(async move { D::send(&mut **tx.lock().await, WRITE).await.unwrap() })
        });
        try_join_all(tasks).await.unwrap();
        Arc::into_inner(tx).unwrap().into_inner()
    };
    relay().await.commit().await.unwrap();
    let stale = relay().await;

    let _b = take_over(&db, LEASE).await;
    stale.commit().await.unwrap_err();
    assert_eq!(db.int(READ).await, 3);
}

async fn a_listener_works_until_the_takeover(db: PostgresDb) {
    let a = service(&db).await.owner(LEASE).await.unwrap();
    let mut listener = PgListener::connect_with(&a.pool()).await.unwrap();
    listener.listen("outbox").await.unwrap();
    db.sql("NOTIFY outbox, 'first'").await;
    assert_eq!(listener.recv().await.unwrap().payload(), "first");

    let _b = take_over(&db, LEASE).await;
    // It gets the server's error, or tries to reconnect by itself.
    within("the listener fails", listener.recv()).await.unwrap_err();
    sqlx::query(WRITE).execute(&mut listener).await.unwrap_err();
    assert!(a.end().await.unwrap_err().is_lost());
    assert_eq!(db.int(READ).await, 0);
}

async fn every_call_returns_the_same_pool<D: PoolDb>(db: D) {
    let fence = service(&db).await;
    let import = fence.job(LEASE, |ctx| {
        Box::pin(async {
            // A call that is no longer polled must not block the others.
            let mut stalled = Box::pin(ctx.fenced_pool());
            assert!((&mut stalled).now_or_never().is_none());
            let (first, second) = tokio::try_join!(ctx.fenced_pool(), ctx.fenced_pool())?;
            let third = stalled.await?;
            through::<D>(&second, WRITE).await?;
            first.close().await;
            assert!(second.is_closed() && third.is_closed());
            anyhow::Ok(())
        })
    });
    within("the run", fence.run(import.fenced_pool())).await.unwrap();
}

async fn concurrent_first_calls_open_one_session<D: PoolDb>(db: D)
where
    ConnectOptionsOf<D::Db>: Route,
{
    let (proxy, fence) = Service::behind_proxy(&db).await;
    let import = fence.job(LEASE, |ctx| {
        Box::pin(async { try_join_all((0..40).map(|_| ctx.fenced_pool())).await.map(drop) })
    });
    // The first run of a service may open connections for checks that later runs skip.
    fence.owner("first").await.unwrap().end().await.unwrap();
    let before = proxy.connections();
    fence.run(import.fenced_pool()).await.unwrap();
    // A session takes two logins, and the run may open a few connections for its lease.
    let opened = proxy.connections() - before;
    assert!(opened < 10, "{opened}");
}

async fn the_pool_has_the_size_and_the_session_of_the_service<D: PoolDb>(db: D) {
    let settings = match db.product() {
        "postgres" => {
            "SELECT string_agg(name || '=' || setting, ' ' ORDER BY name) FROM pg_settings"
        }
        "mysql" => {
            "SELECT CONCAT_WS(' ', @@transaction_isolation, @@transaction_read_only, @@autocommit,
                @@wait_timeout, @@sql_mode, @@time_zone)"
        }
        _ => {
            "SELECT CONCAT_WS(' ', @@tx_isolation, @@tx_read_only, @@autocommit, @@wait_timeout,
                @@sql_mode, @@time_zone)"
        }
    };
    let options = PoolOptions::new().max_connections(40).min_connections(1).acquire_timeout(HOUR);
    let fence = Service::with_pool(&db, options).await;
    let a = fence.owner(LEASE).await.unwrap();
    let pool = a.pool();
    let expected = through::<D>(&fence.pool, settings).await.unwrap().text();
    assert_eq!(through::<D>(&pool, settings).await.unwrap().text(), expected);

    let size = if D::NAME == "mysql" { 32 } else { 40 };
    assert_eq!(pool.options().get_max_connections(), size);
    assert_eq!(pool.options().get_min_connections(), 0);
    assert_eq!(pool.options().get_acquire_timeout(), HOUR);
    let mut held = Vec::new();
    for _ in 0..size {
        held.push(within("a session", pool.acquire()).await.unwrap());
    }
}

async fn a_protected_table_rejects_the_pool<D: PoolDb>(db: D) {
    create_table(&db).await;
    let builder = |pool| db.builder(pool).protect(Protect::table("counters").lease(LEASE));
    let fence = Service::<D>::new(PoolOptions::new(), db.options("a"), builder).await;
    let a = fence.owner(LEASE).await.unwrap();
    through::<D>(&a.pool(), WRITE).await.unwrap_err();
    assert_eq!(through::<D>(&a.pool(), READ).await.unwrap().int(), 0);
}
