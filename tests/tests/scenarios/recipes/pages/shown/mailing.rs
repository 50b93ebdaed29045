// From `fence-runtime/docs/side_effects.md`.

use std::{future::ready, num::NonZeroUsize, panic::AssertUnwindSafe, time::Duration};

use anyhow::Result;
use fence_runtime::{Fence, FenceCtx, fenced_job, sqlx::Postgres};
use futures_util::{FutureExt, StreamExt, stream};
use tokio::time::timeout;

#[derive(Clone, Copy)]
struct Config {
    ttl: Duration,
    at_once: NonZeroUsize,
    timeout: Duration,
    retry_seconds: i64,
    attempts: i32,
}

const DUE: &str = "
    SELECT id, idempotency_key, address FROM deliveries
    WHERE status = 'open' AND due_at <= now() ORDER BY due_at, id LIMIT 200";
/// A row that a handler has cancelled meanwhile stays cancelled, unless its mail was sent.
const RECORD: &str = "
    UPDATE deliveries SET
        status = CASE WHEN $1 = 'open' AND attempts + 1 >= $2 THEN 'failed' ELSE $3 END,
        due_at = now() + $4 * (attempts + 1) * interval '1 second',
        attempts = attempts + 1
    WHERE id = $5 AND (status = 'open' OR $6 = 'sent')";

#[fenced_job(lease = "mailing", ttl = config.ttl, backoff = "1s..5s")]
async fn deliver(ctx: &FenceCtx<Postgres>, mailer: Mailer, config: Config) -> Result<()> {
    while !ctx.is_stopping() {
        if !send_page(ctx, &mailer, &config).await? {
            let _ = timeout(Duration::from_secs(1), ctx.stopping()).await;
        }
    }
    Ok(())
}

/// Returns false if no row is due.
async fn send_page(ctx: &FenceCtx<Postgres>, mailer: &Mailer, config: &Config) -> Result<bool> {
    let mut read = ctx.read().await?;
    let page: Vec<(i64, String, String)> = sqlx::query_as(DUE).fetch_all(read.executor()).await?;
    read.close().await?;
    if page.is_empty() {
        return Ok(false);
    }

    // After a shutdown or a pause, only the calls that have started are awaited.
    let rows = stream::iter(page).take_while(|_| ready(!ctx.is_stopping()));
    let calls = rows.map(|(id, key, address)| async move {
        // An uncaught panic would discard the results of the whole page.
        let call = AssertUnwindSafe(send_one(mailer, config, &key, &address));
        (id, call.catch_unwind().await.unwrap_or("open"))
    });
    let calls = calls.buffer_unordered(config.at_once.get());
    let mut results: Vec<(i64, &str)> = calls.collect().await;
    // A handler that cancels several rows must lock them in this order too, or the two deadlock.
    results.sort_unstable();

    ctx.transaction(async |tx| {
        for (id, status) in results {
            let record = sqlx::query(RECORD).bind(status).bind(config.attempts).bind(status);
            record.bind(config.retry_seconds).bind(id).bind(status).execute(tx.executor()).await?;
        }
        anyhow::Ok(())
    })
    .await?;
    Ok(true)
}

/// Returns the row's new status.
async fn send_one(mailer: &Mailer, config: &Config, key: &str, address: &str) -> &'static str {
    match timeout(config.timeout, mailer.send(key, address)).await {
        Ok(Ok(())) => "sent",
        Ok(Err(SendError::Refused)) => "refused",
        Ok(Err(SendError::Unavailable)) | Err(_) => "open",
    }
}

fn start(fence: &Fence<Postgres>, mailer: Mailer, config: Config) {
    fence.scheduler().continuous(move || deliver(mailer.clone(), config)).spawn();
}
