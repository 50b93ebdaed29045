// Sends one email for each row. The progress is in those rows, so their number has no limit.

use std::{future::ready, num::NonZeroUsize, panic::AssertUnwindSafe, time::Duration};

use anyhow::Result;
use fence_runtime::{FenceCtx, fenced_job};
use futures_util::{FutureExt, StreamExt, stream};
use sqlx::Sqlite;
use tokio::time::timeout;

use super::mailer::{Mailer, SendError};

/// The idempotency key is random, because an ID can be used again after a restore. Without
/// AUTOINCREMENT, a new row could get the ID of a deleted one, and with it the result of its call.
pub(crate) const TABLES: &str = "
    CREATE TABLE deliveries (
        id integer PRIMARY KEY AUTOINCREMENT,
        idempotency_key text NOT NULL DEFAULT (hex(randomblob(16))),
        address text NOT NULL,
        status varchar(10) NOT NULL DEFAULT 'open',
        attempts integer NOT NULL DEFAULT 0,
        created_at bigint NOT NULL DEFAULT (unixepoch()),
        due_at bigint NOT NULL DEFAULT (unixepoch()));
    CREATE INDEX open_deliveries ON deliveries (due_at, id) WHERE status = 'open'";

pub(crate) struct Config {
    pub(crate) ttl: Duration,
    /// How many calls run concurrently.
    pub(crate) at_once: NonZeroUsize,
    /// Of one call.
    pub(crate) timeout: Duration,
    pub(crate) retry_seconds: i64,
    pub(crate) attempts: i32,
}

const DUE: &str = "
    SELECT id, idempotency_key, address FROM deliveries
    WHERE status = 'open' AND due_at <= unixepoch() ORDER BY due_at, id LIMIT 200";
/// A row that a handler has cancelled meanwhile stays cancelled, unless its mail was sent.
const RECORD: &str = "
    UPDATE deliveries SET
        status = CASE WHEN $1 = 'open' AND attempts + 1 >= $2 THEN 'failed' ELSE $3 END,
        due_at = unixepoch() + $4 * (attempts + 1),
        attempts = attempts + 1
    WHERE id = $5 AND (status = 'open' OR $6 = 'sent')";

#[fenced_job(lease = "mailing", ttl = config.ttl, backoff = "1s..5s")]
pub(crate) async fn deliver(
    ctx: &FenceCtx<Sqlite>,
    mailer: &Mailer,
    config: &Config,
) -> Result<()> {
    while !ctx.is_stopping() {
        if !send_page(ctx, mailer, config).await? {
            let _ = timeout(Duration::from_secs(1), ctx.stopping()).await;
        }
    }
    Ok(())
}

/// Returns false if no row is due.
pub(crate) async fn send_page(
    ctx: &FenceCtx<Sqlite>,
    mailer: &Mailer,
    config: &Config,
) -> Result<bool> {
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
