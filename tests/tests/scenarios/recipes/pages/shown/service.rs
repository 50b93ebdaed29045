// From `fence-runtime/docs/service.md`.

use std::time::Duration;

use fence_runtime::{Fence, FenceCtx, Protect, fenced_job};
use sqlx::{PgPool, Postgres};

/// Your existing repository.
#[derive(Clone)]
struct Ledger {
    pool: PgPool,
}

impl Ledger {
    async fn count(&self, since: i64, until: i64) -> sqlx::Result<i64> {
        let count = "SELECT count(*) FROM entries
                     WHERE booked_at >= to_timestamp($1) AND booked_at < to_timestamp($2)";
        sqlx::query_scalar(count).bind(since).bind(until).fetch_one(&self.pool).await
    }
}

#[fenced_job(lease = "ledger:closing", every = interval, delay = "5m", required = true)]
async fn close_books(
    ctx: &FenceCtx<Postgres>,
    ledger: Ledger,
    interval: Duration,
) -> anyhow::Result<()> {
    let period = ctx.period()?.unix_seconds();
    let entries = ledger.count(period.start, period.end).await?;
    let close = "INSERT INTO closings VALUES (to_timestamp($1), to_timestamp($2), $3)
                 ON CONFLICT (since) DO UPDATE SET entries = excluded.entries";
    let close = sqlx::query(close).bind(period.start).bind(period.end).bind(entries);
    ctx.complete(async |tx| tx.terminal(close).await).await?;
    Ok(())
}

/// Run your own migrations first: `closings` must exist.
async fn build_fence(pool: PgPool) -> Result<Fence<Postgres>, fence_runtime::Error> {
    Fence::builder(pool)
        .protect(Protect::table("closings").lease("ledger:closing"))
        .history(Duration::from_secs(90 * 24 * 3600))
        .migrate()
        .build()
        .await
}
