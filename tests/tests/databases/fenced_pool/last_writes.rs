//! A job that returns or completes loses no write, and may still hold a connection then.
//!
//! These runs have their own task, as under a scheduler. A task that such a run spawns starts only
//! when the run yields.

use futures_util::{StreamExt, future::BoxFuture};
use sqlx::postgres::PgListener;

use super::*;

conformance! { on postgres, mysql, mariadb:
    a_job_may_hold_a_connection_when_it_returns_or_completes,
    a_held_connection_does_not_make_a_job_exceed_its_max_runtime,
    a_job_may_return_its_pool,
    a_successful_run_drains_only_at_its_start,
}

/// On a busy machine, a second worker can take the spawned task and not run it in time.
mod one_thread {
    use fence_tests::servers::{MariaDb, MySqlDb};

    use super::*;

    #[tokio::test]
    async fn postgres_a_short_write_commits() {
        a_short_write_commits_although_it_is_not_awaited(PostgresDb::open().await).await;
    }

    #[tokio::test]
    async fn mysql_a_short_write_commits() {
        a_short_write_commits_although_it_is_not_awaited(MySqlDb::open().await).await;
    }

    #[tokio::test]
    async fn mariadb_a_short_write_commits() {
        a_short_write_commits_although_it_is_not_awaited(MariaDb::open().await).await;
    }
}

mod postgres_only {
    use super::*;

    conformance! { on postgres:
        a_write_commits_although_its_stream_is_not_read,
        a_job_may_leave_a_listener_running,
    }
}

mod mariadb_only {
    use super::*;

    conformance! { on mariadb: a_write_commits_although_its_rows_are_not_read }
}

mod innodb {
    use super::*;

    conformance! { on mysql, mariadb: a_procedure_commits_although_its_results_are_not_read }
}

/// Runs a job whose last statement deletes all rows of `mails`. Their text is larger than a
/// socket's buffers, so the server cannot commit before the client has read most of it.
async fn assert_deletes<D: PoolDb>(
    db: &D,
    delete: fn(PoolOf<D>) -> BoxFuture<'static, sqlx::Result<()>>,
) {
    db.sql("CREATE TABLE mails (id int)").await;
    let rows = Vec::from_iter((0..5000).map(|id| format!("({id})")));
    db.sql(format!("INSERT INTO mails VALUES {}", rows.join(","))).await;
    let fence = Service::with_pool(db, PoolOptions::new()).await;
    real_time(db, tasks::TIMEOUT).await;
    let purge = fence.job(LEASE, move |ctx| {
        Box::pin(async move { anyhow::Ok(delete(ctx.fenced_pool().await?).await?) })
    });
    tokio::spawn(fence.run(purge.fenced_pool().ttl(HOUR))).await.unwrap().unwrap();
    let is_empty = async || db.int("SELECT count(*) FROM mails").await == 0;
    eventually("the write commits", is_empty).await;
}

const DELETE: &str = "DELETE FROM mails RETURNING repeat('x', 4000)";

async fn a_write_commits_although_its_stream_is_not_read(db: PostgresDb) {
    assert_deletes(&db, |pool| {
        Box::pin(async move { sqlx::query(DELETE).fetch(&pool).next().await.unwrap().map(drop) })
    })
    .await;
}

async fn a_write_commits_although_its_rows_are_not_read(db: InnoDb) {
    assert_deletes(&db, |pool| {
        Box::pin(async move { sqlx::query(DELETE).fetch_optional(&pool).await.map(drop) })
    })
    .await;
}

async fn a_procedure_commits_although_its_results_are_not_read(db: InnoDb) {
    let report = "SELECT repeat('x', 4000) FROM mails;".repeat(3);
    db.sql(format!(
        "CREATE PROCEDURE purge_mails()
         BEGIN START TRANSACTION; {report} DELETE FROM mails; COMMIT; END"
    ))
    .await;
    assert_deletes(&db, |pool| {
        Box::pin(async move { sqlx::query("CALL purge_mails()").fetch_one(&pool).await.map(drop) })
    })
    .await;
}

async fn a_short_write_commits_although_it_is_not_awaited<D: PoolDb>(db: D) {
    let fence = service(&db).await;
    for round in 1..=20 {
        let audit = fence.job(LEASE, |ctx| {
            Box::pin(async {
                let pool = ctx.fenced_pool().await?;
                Ok::<_, Error>(tokio::spawn(async move { through::<D>(&pool, WRITE).await }))
            })
        });
        let write = tokio::spawn(fence.run(audit.fenced_pool().ttl(HOUR))).await.unwrap().unwrap();
        write.await.unwrap().unwrap();
        assert_eq!(db.int(READ).await, round);
    }
}

async fn a_job_may_hold_a_connection_when_it_returns_or_completes<D: PoolDb>(db: D) {
    log::capture();
    let lease = &log::lease(LEASE);
    let fence = service(&db).await;
    real_time(&db, Duration::from_secs(1)).await;
    for completes in [false, true] {
        let import = fence.job(lease, move |ctx| {
            Box::pin(async move {
                let mut held = ctx.fenced_pool().await?.acquire().await?;
                D::send(&mut held, WRITE).await?;
                if completes {
                    ctx.complete(async |_| anyhow::Ok(())).await?;
                }
                anyhow::Ok(())
            })
        });
        tokio::spawn(fence.run(import.fenced_pool().ttl(HOUR))).await.unwrap().unwrap();
    }
    assert_eq!(db.int(READ).await, 2);
    assert_eq!(warnings(lease), [""; 0]);
}

async fn a_held_connection_does_not_make_a_job_exceed_its_max_runtime<D: PoolDb>(db: D) {
    const MAX_RUNTIME: Duration = Duration::from_secs(2);
    let fence = service(&db).await;
    real_time(&db, MAX_RUNTIME).await;
    let almost_over = tokio::time::Instant::now() + MAX_RUNTIME - Duration::from_millis(700);
    let import = fence.job(LEASE, move |ctx| {
        Box::pin(async move {
            let held = ctx.fenced_pool().await?.acquire().await?;
            tokio::time::sleep_until(almost_over).await;
            anyhow::Ok(held)
        })
    });
    fence.run(import.fenced_pool().ttl(HOUR).max_runtime(MAX_RUNTIME)).await.unwrap();
}

async fn a_job_may_leave_a_listener_running(db: PostgresDb) {
    log::capture();
    let lease = &log::lease(LEASE);
    let fence = service(&db).await;
    real_time(&db, Duration::from_secs(1)).await;
    for completes in [false, true] {
        let relay = fence.job(lease, move |ctx| {
            Box::pin(async move {
                let mut listener = PgListener::connect_with(&ctx.fenced_pool().await?).await?;
                listener.listen("outbox").await?;
                let task = tokio::spawn(async move { listener.recv().await });
                if completes {
                    ctx.complete(async |_| anyhow::Ok(())).await?;
                }
                anyhow::Ok(task)
            })
        });
        let task = fence.run(relay.fenced_pool().ttl(HOUR)).await.unwrap();
        assert!(matches!(task.await.unwrap(), Err(sqlx::Error::PoolClosed)));
    }
    assert_eq!(warnings(lease).len(), 2, "{:?}", warnings(lease));
}

/// sqlx 0.9.1 resets the size of a pool with a parent before the last connection is back, if an
/// earlier connection has been closed. The last one then wraps the size.
#[tokio::test]
async fn postgres_a_pool_that_the_job_has_closed_is_not_in_use() {
    log::capture();
    let lease = &log::lease(LEASE);
    let db = PostgresDb::open().await;
    let fence = service(&db).await;
    let import = fence.job(lease, |ctx| {
        Box::pin(async {
            let pool = ctx.fenced_pool().await?;
            let (first, last) = (pool.acquire().await?, pool.acquire().await?);
            first.close().await?;
            tokio::join!(biased; pool.close(), last.close()).1?;
            ctx.complete(async |_| anyhow::Ok(())).await
        })
    });
    fence.run(import.fenced_pool().ttl(HOUR)).await.unwrap();
    assert_eq!(tasks::expired_waits(lease), 0);
}

async fn a_job_may_return_its_pool<D: PoolDb>(db: D) {
    log::capture();
    let lease = &log::lease(LEASE);
    let fence = service(&db).await;
    real_time(&db, Duration::from_secs(1)).await;
    let import = fence.job(lease, |ctx| Box::pin(ctx.fenced_pool()));
    let pool = fence.run(import.fenced_pool().ttl(HOUR)).await.unwrap();
    assert!(matches!(pool.acquire().await, Err(sqlx::Error::PoolClosed)));
    assert_eq!(warnings(lease).len(), 1, "{:?}", warnings(lease));
}

async fn a_successful_run_drains_only_at_its_start<D: PoolDb>(db: D)
where
    ConnectOptionsOf<D::Db>: Route,
{
    create_table(&db).await;
    let (proxy, fence) = Service::behind_proxy(&db).await;
    for completes in [false, true] {
        let recorder = proxy.clone();
        let import = fence.job(LEASE, move |ctx| {
            Box::pin(async move {
                through::<D>(&ctx.fenced_pool().await?, WRITE).await?;
                recorder.record();
                if completes {
                    ctx.complete(async |_| anyhow::Ok(())).await?;
                }
                anyhow::Ok(())
            })
        });
        fence.run(import.fenced_pool().ttl(HOUR)).await.unwrap();
        let sent = proxy.recorded().concat();
        assert!(!sent.is_empty() && !sent.contains("fence_find_markers"), "{sent}");
    }
}
