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
    Fence, FenceCtx, Fenced, fenced_job,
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

/// An ordinary Diesel function, which knows nothing of fence. An operator's rerun repeats a
/// period, so it keeps an existing invoice.
async fn add_invoice(
    conn: &mut AsyncPgConnection,
    start: SystemTime,
    end: SystemTime,
) -> QueryResult<usize> {
    let row = (invoices::period_start.eq(start), invoices::period_end.eq(end));
    diesel::insert_into(invoices::table).values(row).on_conflict_do_nothing().execute(conn).await
}

/// Each period is a calendar day in UTC. A job that selects rows by time also needs a `delay`.
#[fenced_job(lease = "billing", every = "1d", required = true, on_lost = "signal")]
async fn bill(
    ctx: &FenceCtx<Postgres>,
    db: Fenced<Pool>,
    stall: Option<oneshot::Receiver<()>>,
) -> anyhow::Result<()> {
    if let Some(stall) = stall {
        let _ = stall.await;
    }
    let period = ctx.period()?;
    // The invoice and the record that this day is done commit together.
    ctx.on(&db)
        .complete(async |tx| {
            add_invoice(tx.connection(), period.previous(), period.at()).await?;
            Ok(())
        })
        .await
}

/// Returns the fence, and a pool that can write only in fenced transactions.
async fn start(url: &str) -> anyhow::Result<(Fence<Postgres>, Pool)> {
    let table = "CREATE TABLE invoices (
        id bigserial PRIMARY KEY, period_start timestamp NOT NULL, period_end timestamp NOT NULL,
        UNIQUE (period_start, period_end))";
    AsyncPgConnection::establish(url).await?.batch_execute(table).await?;
    // In a schema of their own, fence's tables stay out of `diesel print-schema`.
    let fence =
        Fence::builder(PgPool::connect_lazy(url)?).schema("fence").migrate().build().await?;
    let separator = if url.contains('?') { '&' } else { '?' };
    let read_only = format!("{url}{separator}options=-c%20default_transaction_read_only%3Don");
    Ok((fence, Pool::builder(AsyncDieselConnectionManager::new(read_only)).build()?))
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let database = postgres().await;
    let (fence, pool) = start(database.url()).await?;
    let db = Fenced::new(pool.clone());

    let (resume, stall) = oneshot::channel();
    let stalled = fence.start(bill(db.clone(), Some(stall))).await?;
    fence.admin().revoke(&"billing".parse()?, Duration::from_secs(5), "a simulated freeze").await?;
    fence.run(bill(db.clone(), None)).await?;
    drop(resume);
    println!("the stalled run is rejected: {}", stalled.await.is_err_and(|it| it.is_lost()));

    let mut conn = pool.get().await?;
    let unfenced = add_invoice(&mut conn, SystemTime::now(), SystemTime::now()).await;
    println!("an unfenced write is rejected: {}", unfenced.is_err());
    let count: i64 = invoices::table.count().get_result(&mut conn).await?;
    println!("invoices in the database: {count}");
    fence.shutdown(Duration::from_secs(5)).await;
    Ok(())
}

#[tokio::test]
async fn the_job_is_fenced() -> anyhow::Result<()> {
    let database = postgres().await;
    let (fence, pool) = start(database.url()).await?;
    let db = Fenced::new(pool);
    let setup = async || {
        database.sql("DELETE FROM invoices").await;
        Ok(())
    };
    fence_runtime::testing::assert_fenced(&fence, setup, || bill(db.clone(), None)).await;
    Ok(())
}
