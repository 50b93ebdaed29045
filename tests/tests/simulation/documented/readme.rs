//! The job of `README.md`, word for word.

use fence_runtime::{FenceCtx, fenced_job};
use sqlx::Sqlite;

#[fenced_job(lease = "ledger:closing", every = "1d", offset = "3h", required = true)]
pub async fn close_books(ctx: &FenceCtx<Sqlite>) -> anyhow::Result<()> {
    let mut read = ctx.read().await?;
    let count = "SELECT count(*) FROM entries";
    let entries: i64 = sqlx::query_scalar(count).fetch_one(read.executor()).await?;
    read.close().await?;

    // … an hour of work: no transaction is open, and the lease is renewed meanwhile …

    // One commit makes the write, records today's work as done and releases the lease.
    let closing = sqlx::query("INSERT INTO closings VALUES ($1, $2)");
    let closing = closing.bind(ctx.work_key()).bind(entries);
    ctx.complete(async |tx| tx.terminal(closing).await).await?;
    println!("closed with {entries} entries");
    Ok(())
}
