//! The manual's recipe for statements that cannot run in a transaction.

mod recipe {
    include!("../../../../../examples/recipes/create_index.rs");
}

use fence_runtime::{FenceCtx, FencedJob, Protect, fenced_job};
use fence_tests::{
    conformance,
    servers::{PostgresDb, TestDb},
};
use sqlx::{PgPool, Postgres};

conformance! { on postgres, pgbouncer: a_struct_vacuums_and_replaces_an_invalid_index }

async fn maintain(pool: &PgPool) -> sqlx::Result<()> {
    sqlx::raw_sql("VACUUM (ANALYZE) events").execute(pool).await?;
    recipe::create_index(pool).await
}

#[fenced_job(lease = "events:maintenance", every = "1d", fenced_pool = true)]
async fn on_the_fenced_pool(ctx: &FenceCtx<Postgres>) -> anyhow::Result<()> {
    Ok(maintain(&ctx.fenced_pool().await?).await?)
}

struct Maintenance {
    pool: PgPool,
}

impl Maintenance {
    async fn run(&self) -> sqlx::Result<()> {
        maintain(&self.pool).await
    }
}

#[fenced_job(lease = "events:maintenance", every = "1d")]
async fn on_a_struct(ctx: &FenceCtx<Postgres>, maintenance: Maintenance) -> anyhow::Result<()> {
    ctx.check().await?;
    Ok(maintenance.run().await?)
}

async fn a_struct_vacuums_and_replaces_an_invalid_index(db: PostgresDb) {
    assert_maintains(&db, on_a_struct(Maintenance { pool: db.pool().clone() })).await;
}

#[cfg(feature = "servers")]
#[tokio::test]
async fn the_fenced_pool_vacuums_and_replaces_an_invalid_index() {
    assert_maintains(&fence_tests::servers::postgres().await, on_the_fenced_pool()).await;
}

async fn assert_maintains(
    db: &PostgresDb,
    job: impl FencedJob<Db = Postgres, Error = anyhow::Error>,
) {
    db.sql("CREATE TABLE events AS SELECT 1 AS kind FROM generate_series(1, 2)").await;
    db.try_sql("CREATE UNIQUE INDEX CONCURRENTLY events_kind ON events (kind)").await.unwrap_err();
    let is_valid =
        "SELECT indisvalid::int FROM pg_index WHERE indexrelid = 'events_kind'::regclass";
    assert_eq!(db.int(is_valid).await, 0);

    let protection = Protect::table("events").lease("events:import");
    let fence = db.builder(db.pool().clone()).protect(protection).build().await.unwrap();
    fence.run(job).await.unwrap();
    assert_eq!(db.int(is_valid).await, 1);
    assert_eq!(db.int("SELECT count(*) FROM pg_stats WHERE tablename = 'events'").await, 1);
}
