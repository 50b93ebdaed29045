//! A service on Diesel bills each day once, although its first run is taken over.
//!
//! Run it with `cargo run --example diesel --features servers`. It starts PostgreSQL in Docker, or
//! creates a temporary database on the server of `FENCE_TEST_POSTGRES_URL`.

use std::time::{Duration, SystemTime};

use diesel::{ExpressionMethods, QueryDsl, QueryResult};
use diesel_async::{
    AsyncConnection, AsyncPgConnection, RunQueryDsl, SimpleAsyncConnection,
    pooled_connection::{AsyncDieselConnectionManager, deadpool},
};
use fence_runtime::{
    Fence, FenceCtx, Protect, fenced_job,
    sqlx::{PgPool, Postgres},
};
use fence_tests::servers::{TestDb, postgres};
use tokio::sync::oneshot;

type Pool = deadpool::Pool<AsyncPgConnection>;

diesel::table! {
    invoices (id) {
        id -> BigInt,
        period_start -> Timestamp,
        period_end -> Timestamp,
    }
}

/// An ordinary Diesel function, which knows nothing of fence.
async fn add_invoice(
    conn: &mut AsyncPgConnection,
    start: SystemTime,
    end: SystemTime,
) -> QueryResult<usize> {
    let row = (invoices::period_start.eq(start), invoices::period_end.eq(end));
    diesel::insert_into(invoices::table).values(row).execute(conn).await
}

#[fenced_job(lease = "billing", every = "1d", required = true, on_lost = "signal")]
async fn bill(
    ctx: &FenceCtx<Postgres>,
    pool: Pool,
    stall: Option<oneshot::Receiver<()>>,
) -> anyhow::Result<()> {
    if let Some(stall) = stall {
        let _ = stall.await;
    }
    let (period, mut conn) = (ctx.period()?, pool.get().await?);
    // The invoice and the record that this day is done commit together.
    ctx.complete_guarded(async |guard| {
        conn.transaction(async |conn| {
            conn.batch_execute(guard.sql()).await?; // fails if the lease is lost
            add_invoice(conn, period.previous(), period.at()).await?;
            anyhow::Ok(())
        })
        .await
    })
    .await
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let database = postgres().await;
    let pool = Pool::builder(AsyncDieselConnectionManager::new(database.url())).build()?;
    let mut conn = pool.get().await?;
    conn.batch_execute(
        "CREATE TABLE invoices (
            id bigserial PRIMARY KEY,
            period_start timestamp NOT NULL,
            period_end timestamp NOT NULL)",
    )
    .await?;

    // The compiler cannot see Diesel's writes, so the database must reject unfenced ones.
    let protection = Protect::table("invoices").lease("billing");
    let builder = Fence::builder(PgPool::connect_lazy(database.url())?);
    let fence = builder.protect(protection).migrate().build().await?;

    let (resume, stall) = oneshot::channel();
    let stalled = fence.start(bill(pool.clone(), Some(stall))).await?;
    fence.revoke(&"billing".parse()?, Duration::from_secs(5)).await?;
    fence.run(bill(pool.clone(), None)).await?;
    drop(resume);
    println!("the stalled run is rejected: {}", stalled.await.is_err_and(|it| it.is_lost()));

    let unfenced = add_invoice(&mut conn, SystemTime::now(), SystemTime::now()).await;
    println!("a write without a guard is rejected: {}", unfenced.is_err());
    let count: i64 = invoices::table.count().get_result(&mut conn).await?;
    println!("invoices in the database: {count}");
    fence.shutdown(Duration::from_secs(5)).await;
    Ok(())
}
