//! `assert_fenced` for a job with `fenced_pool = true` that uses another driver on PostgreSQL.

use std::panic::AssertUnwindSafe;

use deadpool_postgres::{Hook, HookError, Manager, ManagerConfig, RecyclingMethod};
use fence_runtime::Fenced;
use fence_tests::{
    jobs::{Job, job},
    pool_owner::through,
};
use futures_util::FutureExt;
use sqlx::Executor;

use super::*;

conformance! { on postgres:
    deadpool_loses_its_marker_when_it_cleans_a_connection,
    the_pool_passes_beside_another_drivers_transactions,
    a_write_after_a_guards_commit_fails,
}

type TestJob = Job<'static, fence_runtime::sqlx::Postgres, (), anyhow::Error>;

async fn failure_of(db: &PostgresDb, port: impl Fn() -> TestJob) -> Option<String> {
    db.sql("CREATE TABLE IF NOT EXISTS counters AS SELECT 0 AS n").await;
    let fence = db.fence().await;
    let test = testing::assert_fenced(&fence, async || Ok(()), || port().fenced_pool());
    let panic = AssertUnwindSafe(test.into_future()).catch_unwind().await.err()?;
    Some(*panic.downcast().unwrap())
}

fn on_deadpool(url: &str, recycling_method: RecyclingMethod) -> TestJob {
    let config = ManagerConfig { recycling_method };
    let manager = Manager::from_config(url.parse().unwrap(), tokio_postgres::NoTls, config);
    job(LEASE, |ctx| {
        Box::pin(async {
            let attach = ctx.attach_sql()?;
            let hook = Hook::async_fn(move |client, _| {
                let attach = attach.clone();
                Box::pin(
                    async move { client.batch_execute(&attach).await.map_err(HookError::Backend) },
                )
            });
            let pool = deadpool_postgres::Pool::builder(manager).post_create(hook).build()?;
            for _ in 0..2 {
                pool.get().await?.batch_execute(WRITE).await?;
            }
            Ok(())
        })
    })
}

async fn deadpool_loses_its_marker_when_it_cleans_a_connection(db: PostgresDb) {
    assert_eq!(failure_of(&db, || on_deadpool(db.url(), RecyclingMethod::Fast)).await, None);
    let failure = failure_of(&db, || on_deadpool(db.url(), RecyclingMethod::Clean)).await.unwrap();
    assert!(failure.contains("table \"public.counters\""), "{failure}");
}

async fn the_pool_passes_beside_another_drivers_transactions(db: PostgresDb) {
    db.default_to_the_fences_level().await;
    let other = sqlx::PgPool::connect_lazy(db.url()).unwrap();
    let port = || -> TestJob {
        let other = other.clone();
        job(LEASE, |ctx| {
            Box::pin(async move {
                through::<PostgresDb>(&ctx.fenced_pool().await?, WRITE).await?;
                let guarded = ctx.guarded(async |guard| {
                    let mut tx = other.begin().await?;
                    tx.execute(guard.sql()).await?;
                    tx.execute(WRITE).await?;
                    anyhow::Ok(tx.commit().await?)
                });
                guarded.await?;
                let sealed = Fenced::new(other);
                let write = async |tx: &mut fence_runtime::DriverTx<'_, sqlx::PgPool, _>| {
                    anyhow::Ok(tx.connection().execute(WRITE).await.map(drop)?)
                };
                ctx.on(&sealed).complete(write).await
            })
        })
    };
    assert_eq!(failure_of(&db, port).await, None);
    assert_eq!(db.int("SELECT n FROM counters").await, 6);
}

async fn a_write_after_a_guards_commit_fails(db: PostgresDb) {
    db.default_to_the_fences_level().await;
    let other = sqlx::PgPool::connect_lazy(db.url()).unwrap();
    let port = || -> TestJob {
        let other = other.clone();
        job(LEASE, |ctx| {
            Box::pin(ctx.guarded(async move |guard| {
                let mut conn = other.acquire().await?;
                conn.execute(format!("BEGIN; {}; COMMIT", guard.sql()).as_str()).await?;
                Ok(conn.execute(WRITE).await.map(drop)?)
            }))
        })
    };
    let failure = failure_of(&db, port).await.unwrap();
    assert!(failure.contains("table \"public.counters\""), "{failure}");
}
