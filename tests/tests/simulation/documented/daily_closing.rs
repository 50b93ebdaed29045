// A job that closes each day, as in `service.md`, for SQLite. The test `recipes` includes it too.

use fence_runtime::{FenceCtx, fenced_job};

#[fenced_job(lease = "ledger:closing", every = "1d", delay = "3h", required = true)]
pub async fn close_books(ctx: &FenceCtx<sqlx::Sqlite>) -> anyhow::Result<()> {
    let day = ctx.period()?.unix_seconds();
    let sql = "INSERT INTO closings SELECT $1, $2, count(*) FROM entries
               WHERE booked_at >= $1 AND booked_at < $2
               ON CONFLICT (since) DO UPDATE SET entries = excluded.entries";
    let close = sqlx::query(sql).bind(day.start).bind(day.end);
    ctx.complete(async |tx| tx.terminal(close).await).await?;
    Ok(())
}
