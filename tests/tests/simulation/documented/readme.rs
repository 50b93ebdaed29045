//! The job of `README.md`, word for word.

use fence_runtime::{FenceCtx, fenced_job};
use sqlx::Sqlite;

#[fenced_job(lease = "ledger:closing", every = "1d", offset = "3h", required = true)]
pub async fn close_books(ctx: &FenceCtx<Sqlite>) -> anyhow::Result<()> {
    // Select by the job's period, not by the clock, so that a late run closes the right day.
    let day = ctx.period()?.unix_seconds();
    let count = "SELECT count(*) FROM entries WHERE booked_at >= $1 AND booked_at < $2";
    let count = sqlx::query_scalar(count).bind(day.start).bind(day.end);
    let mut read = ctx.read().await?;
    let entries: i64 = count.fetch_one(read.executor()).await?;
    read.close().await?;

    // … an hour of work: no transaction is open, and the lease is renewed meanwhile …

    // One commit makes the write, records this period as done and releases the lease.
    let closing = sqlx::query("INSERT INTO closings VALUES ($1, $2, $3)");
    let closing = closing.bind(day.start).bind(day.end).bind(entries);
    ctx.complete(async |tx| tx.terminal(closing).await).await?;
    println!("closed with {entries} entries");
    Ok(())
}
