//! One process runs a job on many databases, and keeps no connection to those that it is not
//! serving. Here they are 20 SQLite files, and one of them is missing.
//!
//! Run it with `cargo run --example shards`.

use std::time::Duration;

use fence_runtime::{DueRuns, Error, Fence, FenceCtx, fenced_job};
use futures_util::{StreamExt, stream};
use sqlx::{Sqlite, SqlitePool, query, sqlite::SqliteConnectOptions};

const TABLES: &str = "CREATE TABLE fees (month text, cents integer)";
/// How many databases are served at once.
const AT_ONCE: usize = 8;

struct Shard {
    name: String,
    options: SqliteConnectOptions,
}

/// The lease names its shard. Otherwise all shards would have the same idempotency keys.
#[fenced_job(lease = "{shard}:fees", once = "{month}")]
async fn charge_fee(ctx: &FenceCtx<Sqlite>, shard: &str, month: &str) -> Result<(), Error> {
    let fee = query("INSERT INTO fees VALUES ($1, 500)").bind(month);
    ctx.complete(async |tx| tx.terminal(fee).await.map(drop)).await
}

/// Runs what is due on one database, and then closes its connections and its renewal thread.
async fn serve(shard: &Shard, month: &str) -> Result<DueRuns, Error> {
    let pool = SqlitePool::connect_lazy_with(shard.options.clone());
    let fence = Fence::builder(pool.clone()).label(&shard.name).migrate().build().await?;
    let counts = fence.scheduler().job(|| charge_fee(&shard.name, month)).run_due().await;
    fence.shutdown(Duration::from_secs(5)).await;
    pool.close().await;
    counts
}

/// A service calls this every minute or so, with the current month. Several replicas can do that
/// at the same time.
async fn serve_all(shards: &[Shard], month: &str) {
    let visit = async |shard: &Shard| match serve(shard, month).await {
        Ok(counts) => println!("{}: {} charged", shard.name, counts.succeeded),
        // The other shards continue, and the next call retries this one.
        Err(error) => println!("{} is skipped: {error}", shard.name),
    };
    stream::iter(shards).for_each_concurrent(AT_ONCE, visit).await;
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let mut shards = Vec::new();
    for number in 1..=20 {
        let name = format!("shard{number}");
        let options = SqliteConnectOptions::new().filename(directory.path().join(&name));
        if number != 13 {
            let pool = SqlitePool::connect_with(options.clone().create_if_missing(true)).await?;
            sqlx::raw_sql(TABLES).execute(&pool).await?;
            pool.close().await;
        }
        shards.push(Shard { name, options });
    }

    serve_all(&shards, "2026-12").await;
    serve_all(&shards, "2026-12").await;
    Ok(())
}

#[cfg(test)]
#[sqlx::test]
async fn the_job_is_fenced(pool: SqlitePool) -> anyhow::Result<()> {
    sqlx::raw_sql(TABLES).execute(&pool).await?;
    let fence = Fence::builder(pool).migrate().build().await?;
    fence_runtime::testing::assert_fenced(
        &fence,
        async || Ok(()),
        || charge_fee("shard1", "2026-12"),
    )
    .await;
    Ok(())
}
