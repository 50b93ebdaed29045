//! A closure and its job can return their driver's own error.

use diesel_async::RunQueryDsl;
use fence_runtime::{FenceCtx, Fenced, RunError, fenced_job, sqlx::Postgres};
use fence_tests::servers::{PostgresDb, TestDb};
use fence_tests_drivers::pools;

fence_tests::conformance! { on postgres: a_drivers_error_type_carries_fences_error }

#[fenced_job(lease = "sqlx")]
async fn on_sqlx(ctx: &FenceCtx<Postgres>, db: Fenced<sqlx::PgPool>) -> sqlx::Result<()> {
    loop {
        ctx.on(&db)
            .complete(async |tx| sqlx::query("SELECT 1").execute(tx.connection()).await)
            .await?;
    }
}

#[fenced_job(lease = "diesel")]
async fn on_diesel(
    ctx: &FenceCtx<Postgres>,
    db: Fenced<pools::diesel_async::Pool>,
) -> diesel::QueryResult<()> {
    loop {
        ctx.on(&db)
            .complete(async |tx| diesel::sql_query("SELECT 1").execute(tx.connection()).await)
            .await?;
    }
}

/// fence rejects the second completion of each job.
async fn a_drivers_error_type_carries_fences_error(db: PostgresDb) {
    let fence = db.fence().await;
    let result = fence.run(on_sqlx(Fenced::new(pools::sqlx08::pool(db.url(), 1)))).await;
    let Err(RunError::Job(error)) = result else { panic!("{result:?}") };
    assert!(error.to_string().contains("`ctx.complete` has committed"), "{error}");

    let result = fence.run(on_diesel(Fenced::new(pools::diesel_async::pool(db.url(), 1)))).await;
    let Err(RunError::Job(error)) = result else { panic!("{result:?}") };
    assert!(error.to_string().contains("`ctx.complete` has committed"), "{error}");
}
