//! After its `Ok`, a run waits for the tasks that still have its pool.

use std::time::Instant;

use super::*;

conformance! { on postgres, mysql, mariadb:
    a_background_write_commits,
    a_loop_that_outlasts_the_wait_leaves_no_session,
}

mod logic {
    use super::*;

    conformance! { on postgres:
        three_expired_waits_in_a_row_end_the_waiting,
        a_shutdown_ends_the_wait_with_its_grace_period,
        a_wait_that_outlasts_the_ttl_is_not_reported_as_a_blocked_thread,
    }
}

/// Its task writes after it has outlasted the 250 ms that a run gives a connection in use.
fn audit<D: PoolDb>(
    fence: &Service<D>,
    lease: &str,
    writes: usize,
) -> Job<'static, D::Db, (), Error> {
    let audit = fence.job(lease, move |ctx| {
        Box::pin(async move {
            let pool = ctx.fenced_pool().await?;
            tokio::spawn(async move {
                tokio::time::sleep(Duration::from_millis(300)).await;
                for _ in 0..writes {
                    _ = through::<D>(&pool, WRITE).await;
                }
            });
            Ok(())
        })
    });
    audit.fenced_pool().ttl(HOUR)
}

async fn a_background_write_commits<D: PoolDb>(db: D) {
    log::capture();
    let lease = &log::lease(LEASE);
    let fence = service(&db).await;
    real_time(&db, Duration::from_secs(5)).await;
    fence.run(audit(&fence, lease, 20).work(Work::once("import"))).await.unwrap();
    assert_eq!(db.int(READ).await, 20);
    assert_eq!(warnings(lease), [""; 0]);
}

async fn a_loop_that_outlasts_the_wait_leaves_no_session<D: PoolDb>(db: D) {
    log::capture();
    let lease = &log::lease(LEASE);
    let fence = service(&db).await;
    real_time(&db, Duration::from_secs(5)).await;
    let relay = fence.job(lease, |ctx| {
        Box::pin(async {
            let pool = ctx.fenced_pool().await?;
            Ok::<_, Error>(tokio::spawn(async move {
                let mut session = 0;
                while let Ok(id) = through::<D>(&pool, D::PID).await {
                    session = id.int();
                    tokio::time::sleep(Duration::from_millis(100)).await;
                }
                (session, pool)
            }))
        })
    });
    let task = fence.run(relay.fenced_pool().ttl(HOUR)).await.unwrap();
    let (session, pool) = within("the loop fails", task).await.unwrap();
    assert!(matches!(pool.acquire().await, Err(sqlx::Error::PoolClosed)));
    eventually("the session is closed", async || !exists(&db, session).await).await;
    assert!(warnings(lease)[0].contains("still has its fenced pool"), "{:?}", warnings(lease));
}

async fn three_expired_waits_in_a_row_end_the_waiting(db: PostgresDb) {
    log::capture();
    let lease = &log::lease(LEASE);
    let fence = service(&db).await;
    real_time(&db, Duration::from_secs(2)).await;
    // The short `max_runtime` shortens the wait.
    let keep_pool = async || {
        let keeper = fence.job(lease, |ctx| Box::pin(ctx.fenced_pool()));
        let keeper = keeper.fenced_pool().ttl(HOUR).max_runtime(Duration::from_secs(3));
        fence.run(keeper).await.unwrap();
        warnings(lease).iter().filter(|line| line.contains("still has its fenced pool")).count()
    };
    assert_eq!([keep_pool().await, keep_pool().await], [1, 2]);
    fence.run(audit(&fence, lease, 1)).await.unwrap();
    assert_eq!(db.int(READ).await, 1);
    for expired in [3, 4, 5, 5] {
        assert_eq!(keep_pool().await, expired);
    }
}

async fn a_shutdown_ends_the_wait_with_its_grace_period(db: PostgresDb) {
    let fence = service(&db).await;
    real_time(&db, Duration::from_secs(4)).await;
    let a = fence.owner(LEASE).await.unwrap();
    let kept = a.pool();
    let started = Instant::now();
    let shutdown = async {
        eventually("the run waits", async || kept.size() == 0).await;
        fence.shutdown(Duration::ZERO).await
    };
    tokio::join!(a.end(), shutdown).0.unwrap();
    assert!(started.elapsed() < Duration::from_secs(5));
}

async fn a_wait_that_outlasts_the_ttl_is_not_reported_as_a_blocked_thread(db: PostgresDb) {
    log::capture();
    let lease = &log::lease(LEASE);
    let fence = service(&db).await;
    real_time(&db, Duration::from_secs(3)).await;
    let keeper = fence.job(lease, |ctx| Box::pin(ctx.fenced_pool()));
    fence.run(keeper.fenced_pool().ttl(Duration::from_secs(3))).await.unwrap();
    assert!(warnings(lease).iter().any(|line| line.contains("still has its fenced pool")));
    assert_eq!(log::count_messages(lease, tracing::Level::WARN, "the run has not been polled"), 0);
}
