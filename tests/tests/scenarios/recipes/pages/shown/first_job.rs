// From `fence-runtime/docs/first_job.md`.

use fence_runtime::{Fence, FenceCtx, fenced_job};
use sqlx::Sqlite;

#[fenced_job(lease = "ledger:closing", once = "{year}", ttl = "3s", on_lost = "signal")]
async fn close_books(ctx: &FenceCtx<Sqlite>, year: i64) -> anyhow::Result<()> {
    println!("started with token {}", ctx.fence_token());
    tokio::time::sleep(Duration::from_secs(10)).await; // slow work

    let insert = sqlx::query("INSERT INTO closings VALUES ($1)").bind(year);
    ctx.complete(async |tx| tx.terminal(insert).await).await?;
    Ok(())
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let pool = SqlitePool::connect("sqlite:demo.db?mode=rwc").await?;
    sqlx::query("CREATE TABLE IF NOT EXISTS closings (year int)").execute(&pool).await?;

    let fence = Fence::builder(pool).migrate().build().await?;
    match fence.run(close_books(2026)).await {
        Ok(()) => println!("closed"),
        Err(error) => println!("{error}"),
    }
    Ok(())
}
