//! Three replicas try to close the books for the same month, and exactly one does.
//!
//! Run it with `cargo run -p quickstart`. It uses a temporary SQLite file.

use fence_runtime::{Error, Fence, FenceCtx, fenced_job};
use sqlx::{Sqlite, SqlitePool, sqlite::SqliteConnectOptions};

pub(crate) const TABLES: &str = "
    CREATE TABLE entries (month text, cents int);
    CREATE TABLE closings (month text, cents int);
    INSERT INTO entries VALUES ('2026-01', 1200), ('2026-01', 350), ('2026-02', 9900)";

/// `lease` allows one run at a time across all replicas. `once` skips a month that is done.
#[fenced_job(lease = "ledger:closing", once = "{month}")]
pub(crate) async fn close_books(ctx: &FenceCtx<Sqlite>, month: &str) -> Result<i64, Error> {
    // A job reaches the database through `ctx`, not through a pool.
    let mut read = ctx.read().await?;
    let sum = sqlx::query_scalar("SELECT coalesce(sum(cents), 0) FROM entries WHERE month = $1");
    let cents: i64 = sum.bind(month).fetch_one(read.executor()).await?;
    read.close().await?;

    // Slow work goes here. No transaction is open, and the lease is renewed in the background.

    // One commit inserts the row, records the month as done and releases the lease. If another
    // replica has taken over in the meantime, the database rejects it.
    let closing = sqlx::query("INSERT INTO closings VALUES ($1, $2)").bind(month).bind(cents);
    ctx.complete(async |tx| tx.terminal(closing).await).await?;
    Ok(cents)
}

/// What each replica does. In production, replicas are separate processes.
async fn replica(name: &str, pool: &SqlitePool) -> anyhow::Result<()> {
    // `migrate` creates fence's own tables if they are missing.
    let fence = Fence::builder(pool.clone()).holder(name).migrate().build().await?;
    match fence.run(close_books("2026-01")).await {
        Ok(cents) => println!("{name} closed 2026-01 at {cents} cents"),
        Err(error) if error.is_done() => println!("{name} skipped: the month is already closed"),
        Err(error) if error.is_contended() => println!("{name} skipped: the lease is held"),
        Err(error) => return Err(error.into()),
    }
    Ok(())
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let options = SqliteConnectOptions::new().filename(directory.path().join("ledger.db"));
    let pool = SqlitePool::connect_with(options.create_if_missing(true)).await?;
    sqlx::raw_sql(TABLES).execute(&pool).await?;

    // A and B start at the same time, C after they have finished.
    tokio::try_join!(replica("A", &pool), replica("B", &pool))?;
    replica("C", &pool).await?;

    let rows: i64 = sqlx::query_scalar("SELECT count(*) FROM closings").fetch_one(&pool).await?;
    println!("closings in the database: {rows}");
    Ok(())
}
