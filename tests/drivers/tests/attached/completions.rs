//! The completions of `ctx.on` and of guards follow the same rules as `ctx.complete`.

use fence_runtime::{FenceCtx, Fenced, Work, sqlx::Postgres};
use fence_tests::{jobs::job, owner::Named, parked::HOUR, witness::real_time};
use sqlx::{Executor, PgPool};

use super::*;

conformance! { on postgres:
    a_background_write_commits_after_a_completion,
    ok_after_a_failed_completion_is_a_failed_attempt,
}

#[derive(Clone, Copy, Debug)]
enum Call {
    OnDriver,
    Guarded,
}

impl Call {
    /// Completes the job's work with `sql`.
    async fn complete(
        self,
        ctx: &FenceCtx<Postgres, Named>,
        other: PgPool,
        sql: &'static str,
    ) -> anyhow::Result<()> {
        match self {
            Self::OnDriver => {
                let other = Fenced::new(other);
                let completed = ctx.on(&other).complete(async |tx| {
                    sqlx::query(sql).execute(tx.connection()).await?;
                    anyhow::Ok(())
                });
                completed.await
            }
            Self::Guarded => {
                let completed = ctx.complete_guarded(async |guard| {
                    let mut tx = other.begin().await?;
                    tx.execute(guard.sql()).await?;
                    tx.execute(sql).await?;
                    anyhow::Ok(tx.commit().await?)
                });
                completed.await
            }
        }
    }
}

async fn a_background_write_commits_after_a_completion(db: PostgresDb) {
    db.default_to_the_fences_level().await;
    db.sql("CREATE TABLE audit (n int)").await;
    let fence = db.fence().await;
    real_time(&db, std::time::Duration::from_secs(5)).await;
    for call in [Call::OnDriver, Call::Guarded] {
        let other = PgPool::connect_lazy(db.url()).unwrap();
        let import = job(LEASE, move |ctx| {
            Box::pin(async move {
                let pool = ctx.fenced_pool().await?;
                call.complete(ctx, other, "SELECT 1").await?;
                let write = fence_runtime::sqlx::query("INSERT INTO audit VALUES (1)");
                anyhow::Ok(tokio::spawn(async move { write.execute(&pool).await }))
            })
        });
        let work = Work::once(format!("{call:?}"));
        let task = fence.run(import.fenced_pool().ttl(HOUR).work(work)).await.unwrap();
        _ = task.await.unwrap();
        assert_eq!(fence_tests::parked::row(&fence, LEASE).await.remaining, None);
    }
    assert_eq!(db.int("SELECT count(*) FROM audit").await, 2);
}

async fn ok_after_a_failed_completion_is_a_failed_attempt(db: PostgresDb) {
    db.default_to_the_fences_level().await;
    let fence = db.fence().await;
    let mut succeeded = Vec::new();
    for call in [Call::OnDriver, Call::Guarded] {
        for commits_later in [false, true] {
            let other = PgPool::connect_lazy(db.url()).unwrap();
            let careless = job(LEASE, move |ctx| {
                Box::pin(async move {
                    call.complete(ctx, other, "SELECT 1 / 0").await.unwrap_err();
                    if commits_later {
                        ctx.transaction(async |_| anyhow::Ok(())).await?;
                    }
                    anyhow::Ok(())
                })
            });
            let work = Work::once(format!("{call:?} {commits_later}"));
            match fence.run(careless.ttl(HOUR).work(work)).await {
                Ok(()) => succeeded.push((call, commits_later)),
                Err(error) => assert!(error.is_uncommitted(), "{error}"),
            }
        }
    }
    assert!(succeeded.is_empty(), "{succeeded:?}");
    assert_eq!(db.int("SELECT count(*) FROM fenced_job_done").await, 0);
}
