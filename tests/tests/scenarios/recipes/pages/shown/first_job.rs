// From `fence-runtime/docs/first_job.md`.

use fence_runtime::{Fence, FenceCtx, fenced_job};
use sqlx::Sqlite;

#[fenced_job(lease = "payout:{id}", once = "pay", ttl = "3s", on_lost = "signal")]
async fn pay_out(ctx: &FenceCtx<Sqlite>, id: i64) -> anyhow::Result<()> {
    println!("started with token {}", ctx.fence_token());
    tokio::time::sleep(Duration::from_secs(10)).await; // slow work

    let insert = sqlx::query("INSERT INTO payouts VALUES ($1)").bind(id);
    ctx.complete(async |tx| tx.terminal(insert).await).await?;
    Ok(())
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let pool = SqlitePool::connect("sqlite:demo.db?mode=rwc").await?;
    sqlx::query("CREATE TABLE IF NOT EXISTS payouts (id int)").execute(&pool).await?;

    let fence = Fence::builder(pool).migrate().build().await?;
    match fence.run(pay_out(7)).await {
        Ok(()) => println!("paid"),
        Err(error) => println!("{error}"),
    }
    Ok(())
}
