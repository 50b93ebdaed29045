// From `fence-runtime/src/lib.rs`.

use fence_runtime::{FenceCtx, fenced_job};
use sqlx::Sqlite;

/// Closes yesterday at 03:00 UTC: the delay lets the day's last transactions commit.
/// With `required`, a day that fails or is missed is listed as unfinished.
#[fenced_job(lease = "ledger:closing", every = "1d", delay = "3h", required = true)]
async fn close_books(ctx: &FenceCtx<Sqlite>) -> anyhow::Result<()> {
    // Select by the job's period, not by the clock, so that a late run closes the right day.
    let day = ctx.period()?.unix_seconds();
    let count = "SELECT count(*) FROM entries WHERE booked_at >= $1 AND booked_at < $2";
    let count = sqlx::query_scalar(count).bind(day.start).bind(day.end);
    let mut read = ctx.read().await?;
    let entries: i64 = count.fetch_one(read.executor()).await?;
    read.close().await?;

    // … an hour of work: no transaction is open, and the lease is renewed meanwhile …

    // One commit makes the write, records this period as done and releases the lease.
    let upsert = "INSERT INTO closings VALUES ($1, $2, $3)
                  ON CONFLICT (since) DO UPDATE SET entries = excluded.entries";
    let closing = sqlx::query(upsert).bind(day.start).bind(day.end).bind(entries);
    ctx.complete(async |tx| tx.terminal(closing).await).await?;
    Ok(())
}
