//! Sends one email for each row. The progress is in those rows, so their number has no limit.

use std::{future::ready, time::Duration};

use anyhow::Result;
use fence_runtime::{FenceCtx, fenced_job};
use futures_util::{StreamExt, stream};
use sqlx::Sqlite;
use tokio::time::timeout;

use crate::mailer::{Mailer, SendError};

/// AUTOINCREMENT never gives an ID out twice, so no two rows have the same idempotency key.
pub(crate) const TABLES: &str = "
    CREATE TABLE deliveries (
        id integer PRIMARY KEY AUTOINCREMENT,
        address text NOT NULL,
        status text NOT NULL DEFAULT 'open',
        due_at integer NOT NULL DEFAULT (unixepoch()));
    CREATE INDEX open_deliveries ON deliveries (due_at, id) WHERE status = 'open'";

pub(crate) struct Config {
    pub(crate) ttl: Duration,
    /// How many calls run concurrently: at least 1.
    pub(crate) at_once: usize,
    /// Of one call.
    pub(crate) timeout: Duration,
    pub(crate) retry_seconds: i64,
}

const DUE: &str = "
    SELECT id, address FROM deliveries WHERE status = 'open' AND due_at <= unixepoch()
    ORDER BY due_at, id LIMIT 200";
const RECORD: &str = "
    UPDATE deliveries SET status = $2, due_at = unixepoch() + $3 WHERE id = $1";

#[fenced_job(lease = "mailing", ttl = config.ttl)]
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
async fn send_page(ctx: &FenceCtx<Sqlite>, mailer: &Mailer, config: &Config) -> Result<bool> {
    let mut read = ctx.read().await?;
    let page: Vec<(i64, String)> = sqlx::query_as(DUE).fetch_all(read.executor()).await?;
    read.close().await?;
    if page.is_empty() {
        return Ok(false);
    }

    // After a shutdown or a pause, only the calls that have started are awaited.
    let rows = stream::iter(page).take_while(|_| ready(!ctx.is_stopping()));
    let calls = rows.map(|(id, address)| async move {
        let key = ctx.idempotency_key(&format!("delivery:{id}"));
        match timeout(config.timeout, mailer.send(&key, &address)).await {
            Ok(Ok(())) => (id, "sent"),
            Ok(Err(SendError::Refused)) => (id, "refused"),
            Ok(Err(SendError::Unavailable)) | Err(_) => (id, "open"),
        }
    });
    let results: Vec<(i64, &str)> = calls.buffer_unordered(config.at_once).collect().await;

    ctx.transaction(async |tx| {
        for (id, status) in results {
            let record = sqlx::query(RECORD).bind(id).bind(status).bind(config.retry_seconds);
            record.execute(tx.executor()).await?;
        }
        anyhow::Ok(())
    })
    .await?;
    Ok(true)
}

/// `deliver` never ends, so its test sends one page.
#[cfg(test)]
#[sqlx::test]
async fn the_job_is_fenced(pool: sqlx::SqlitePool) -> Result<()> {
    #[fenced_job(lease = "mailing")]
    async fn one_page(ctx: &FenceCtx<Sqlite>, mailer: &Mailer) -> Result<bool> {
        let minute = Duration::from_secs(60);
        let config = Config { ttl: minute, at_once: 2, timeout: minute, retry_seconds: 60 };
        send_page(ctx, mailer, &config).await
    }

    sqlx::raw_sql(TABLES).execute(&pool).await?;
    let fence = fence_runtime::Fence::builder(pool.clone()).migrate().build().await?;
    let requests = tempfile::NamedTempFile::new()?;
    let mailer = Mailer::new(requests.path(), u64::MAX)?;
    let open = "REPLACE INTO deliveries (id, address) VALUES (1, 'reader@example.com')";
    let setup = async || Ok(sqlx::raw_sql(open).execute(&pool).await.map(drop)?);
    fence_runtime::testing::assert_fenced(&fence, setup, || one_page(&mailer)).await;
    Ok(())
}
