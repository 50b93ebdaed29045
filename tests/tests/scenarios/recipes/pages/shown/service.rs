// From `fence-runtime/docs/service.md`.

use std::time::Duration;

use sqlx::{PgExecutor, PgPool, query, query_scalar};

/// Locks the orders, so that no handler changes one before the transaction ends.
async fn expired_orders(db: impl PgExecutor<'_>) -> sqlx::Result<Vec<i64>> {
    let expired = "SELECT id FROM orders WHERE status = 'open' AND expires_at < now()
                   ORDER BY expires_at LIMIT 500 FOR UPDATE";
    query_scalar(expired).fetch_all(db).await
}

/// Request handlers call this too, with their pool.
async fn cancel_orders(db: impl PgExecutor<'_>, ids: &[i64]) -> sqlx::Result<u64> {
    let cancel = "UPDATE orders SET status = 'cancelled' WHERE id = ANY($1) AND status = 'open'";
    Ok(query(cancel).bind(ids).execute(db).await?.rows_affected())
}

async fn expire_with_a_lock(pool: PgPool) -> sqlx::Result<()> {
    let mut interval = tokio::time::interval(Duration::from_secs(300));
    loop {
        interval.tick().await;
        let mut lock = pool.begin().await?;
        let try_lock = query_scalar("SELECT pg_try_advisory_xact_lock(42)");
        let mut has_work: bool = try_lock.fetch_one(&mut *lock).await?;
        while has_work {
            let mut tx = pool.begin().await?;
            let ids = expired_orders(&mut *tx).await?;
            has_work = cancel_orders(&mut *tx, &ids).await? > 0;
            tx.commit().await?;
        }
        lock.rollback().await?;
    }
}

use fence_runtime::{Fence, FenceCtx, fenced_job};
use sqlx::Postgres;

#[fenced_job(lease = "orders:expiry", every = "5m")]
async fn expire_orders(ctx: &FenceCtx<Postgres>) -> anyhow::Result<()> {
    while !ctx.is_stopping() {
        let batch = ctx.transaction(async |tx| {
            let ids = expired_orders(tx.executor()).await?;
            cancel_orders(tx.executor(), &ids).await
        });
        if batch.await? == 0 {
            return Ok(());
        }
    }
    anyhow::bail!("stopped early") // `Ok` would record this run's work as done
}

/// Every replica runs this.
async fn serve(pool: PgPool) -> anyhow::Result<()> {
    let fence = Fence::builder(pool).migrate().build().await?;
    fence.scheduler().job(expire_orders).spawn();

    serve_requests().await?; // your server, until SIGTERM or Ctrl-C
    fence.shutdown(Duration::from_secs(20)).await;
    Ok(())
}

#[fenced_job(lease = "invoices:collection", every = "10m")]
async fn collect(ctx: &FenceCtx<Postgres>, billing: Billing) -> anyhow::Result<()> {
    // A failure or a crash leaves an invoice claimed. Those go last, because they can be slow.
    let due = "SELECT id FROM invoices WHERE status IN ('open', 'claimed')
               ORDER BY tried_at NULLS FIRST, id";
    let claim = "UPDATE invoices SET status = 'claimed', tried_at = now()
                 WHERE id = $1 AND status IN ('open', 'claimed') RETURNING payment_key, cents";
    let due: Vec<i64> = query_scalar(due).fetch_all(&billing.pool).await?;
    let mut result = Ok(());
    for id in due {
        anyhow::ensure!(!ctx.is_stopping(), "stopped early");
        let claim = sqlx::query_as::<_, (String, i64)>(claim).bind(id);
        let claimed = ctx.transaction(async |tx| claim.fetch_optional(tx.executor()).await).await?;
        let Some((key, cents)) = claimed else { continue };
        match billing.charge(&key, cents).await {
            // Paid, or refused for good.
            Ok(end) => ctx.transaction(async |tx| settle(tx.executor(), id, end).await).await?,
            // One invoice must not block the others. The retry repeats its call.
            Err(error) => {
                tracing::warn!(id, "the charge has failed: {error:#}");
                result = Err(error);
            }
        }
    }
    result
}

/// Your existing repository.
#[derive(Clone)]
struct Ledger {
    pool: PgPool,
}

impl Ledger {
    async fn count(&self, since: i64, until: i64) -> sqlx::Result<i64> {
        let count = "SELECT count(*) FROM entries
                     WHERE booked_at >= to_timestamp($1) AND booked_at < to_timestamp($2)";
        query_scalar(count).bind(since).bind(until).fetch_one(&self.pool).await
    }
}

#[fenced_job(lease = "ledger:closing", every = "1d", delay = "5m", required = true)]
async fn close_books(ctx: &FenceCtx<Postgres>, ledger: Ledger) -> anyhow::Result<()> {
    let period = ctx.period()?.unix_seconds();
    let entries = ledger.count(period.start, period.end).await?;
    let close = "INSERT INTO closings VALUES (to_timestamp($1), to_timestamp($2), $3)
                 ON CONFLICT (since) DO UPDATE SET entries = excluded.entries";
    let close = query(close).bind(period.start).bind(period.end).bind(entries);
    ctx.complete(async |tx| tx.terminal(close).await).await?;
    Ok(())
}

fn start_closing(fence: &Fence<Postgres>) -> anyhow::Result<()> {
    let ledger = Ledger { pool: fence.read_only_pool()? };
    fence.scheduler().job(move || close_books(ledger.clone())).spawn();
    Ok(())
}

use std::sync::Arc;

use tokio::time::timeout;

impl Indexer {
    #[fenced_job(lease = "feed:indexer", backoff = "1s..5s")]
    async fn follow(self: Arc<Self>, ctx: &FenceCtx<Postgres>) -> anyhow::Result<()> {
        let mut cursor = load_cursor(&self.pool).await?;
        while !ctx.is_stopping() {
            let page = timeout(Duration::from_secs(10), self.feed.after(cursor)).await??;
            if page.cursor == cursor {
                let _ = timeout(Duration::from_secs(1), ctx.stopping()).await;
                continue;
            }
            ctx.transaction(async |tx| {
                insert_events(tx.connection(), &page.events).await?;
                save_cursor(tx.connection(), page.cursor).await
            })
            .await?;
            cursor = page.cursor;
        }
        Ok(())
    }
}

fn start_indexer(fence: &Fence<Postgres>, indexer: Arc<Indexer>) {
    fence.scheduler().continuous(move || indexer.clone().follow()).spawn();
}
