//! Each completion closes the fenced pool, so it first waits for a connection that is in use.

use std::time::Instant;

use fence_runtime::{Error, Fenced};
use fence_tests::{jobs::job, parked::HOUR};
use sqlx::Executor;

use super::*;

conformance! { on postgres: a_completion_on_another_driver_waits, a_guarded_completion_waits }

const WAIT: Duration = Duration::from_millis(20);

async fn a_completion_on_another_driver_waits(db: PostgresDb) {
    let other = Fenced::new(sqlx::PgPool::connect_lazy(db.url()).unwrap());
    let import = job(LEASE, |ctx| {
        Box::pin(async move {
            let _held = ctx.fenced_pool().await?.acquire().await?;
            let complete = ctx.on(&other).complete(async |_| Ok::<_, Error>(Instant::now()));
            Ok::<_, Error>(complete.await?.elapsed())
        })
    });
    let waited = db.fence().await.run(import.fenced_pool().ttl(HOUR)).await.unwrap();
    assert!(waited >= WAIT, "{waited:?}");
}

async fn a_guarded_completion_waits(db: PostgresDb) {
    db.default_to_the_fences_level().await;
    let other = sqlx::PgPool::connect_lazy(db.url()).unwrap();
    let import = job(LEASE, |ctx| {
        Box::pin(async move {
            let _held = ctx.fenced_pool().await?.acquire().await?;
            let complete = ctx.complete_guarded(async |guard| {
                let mut tx = other.begin().await?;
                tx.execute(guard.sql()).await?;
                tx.commit().await?;
                anyhow::Ok(Instant::now())
            });
            anyhow::Ok(complete.await?.elapsed())
        })
    });
    let waited = db.fence().await.run(import.fenced_pool().ttl(HOUR)).await.unwrap();
    assert!(waited >= WAIT, "{waited:?}");
}
