//! Sends one email for each row. The progress is in those rows, so their number has no limit.

use std::{future::ready, num::NonZeroUsize, time::Duration};

use anyhow::Result;
use fence_runtime::{FenceCtx, fenced_job};
use futures_util::{StreamExt, stream};
use sqlx::Sqlite;
use tokio::time::timeout;

use crate::mailer::{Mailer, SendError};

/// `key` is the idempotency key. It is random, because an ID can be used again after a restore.
pub(crate) const TABLES: &str = "
    CREATE TABLE deliveries (
        id integer PRIMARY KEY,
        key text NOT NULL DEFAULT (hex(randomblob(16))),
        address text NOT NULL,
        status text NOT NULL DEFAULT 'open',
        attempts integer NOT NULL DEFAULT 0,
        created_at integer NOT NULL DEFAULT (unixepoch()),
        due_at integer NOT NULL DEFAULT (unixepoch()));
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
    SELECT id, key, address FROM deliveries WHERE status = 'open' AND due_at <= unixepoch()
    ORDER BY due_at, id LIMIT 200";
const RECORD: &str = "
    UPDATE deliveries SET attempts = attempts + 1,
        status = CASE WHEN $2 = 'open' AND attempts + 1 >= $4 THEN 'failed' ELSE $2 END,
        due_at = unixepoch() + $3 * (attempts + 1)
    WHERE id = $1";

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
    let page: Vec<(i64, String, String)> = sqlx::query_as(DUE).fetch_all(read.executor()).await?;
    read.close().await?;
    if page.is_empty() {
        return Ok(false);
    }

    // After a shutdown or a pause, only the calls that have started are awaited.
    let rows = stream::iter(page).take_while(|_| ready(!ctx.is_stopping()));
    let calls = rows.map(|(id, key, address)| async move {
        match timeout(config.timeout, mailer.send(&key, &address)).await {
            Ok(Ok(())) => (id, "sent"),
            Ok(Err(SendError::Refused)) => (id, "refused"),
            Ok(Err(SendError::Unavailable)) | Err(_) => (id, "open"),
        }
    });
    let results: Vec<(i64, &str)> = calls.buffer_unordered(config.at_once.get()).collect().await;

    ctx.transaction(async |tx| {
        for (id, status) in results {
            let record = sqlx::query(RECORD).bind(id).bind(status).bind(config.retry_seconds);
            record.bind(config.attempts).execute(tx.executor()).await?;
        }
        anyhow::Ok(())
    })
    .await?;
    Ok(true)
}

#[cfg(test)]
mod tests {
    use fence_runtime::{Fence, testing::assert_fenced};
    use sqlx::SqlitePool;
    use tempfile::NamedTempFile;

    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);
    const CONFIG: Config = Config {
        ttl: HOUR,
        at_once: NonZeroUsize::MIN,
        timeout: Duration::from_secs(1),
        retry_seconds: 0,
        attempts: 2,
    };

    /// `deliver` never ends by itself.
    #[fenced_job(lease = "mailing")]
    async fn one_page(ctx: &FenceCtx<Sqlite>, mailer: &Mailer) -> Result<bool> {
        send_page(ctx, mailer, &CONFIG).await
    }

    async fn start(pool: &SqlitePool) -> (Fence<Sqlite>, Mailer, NamedTempFile) {
        sqlx::raw_sql(TABLES).execute(pool).await.unwrap();
        let fence = Fence::builder(pool.clone()).migrate().build().await.unwrap();
        let requests = NamedTempFile::new().unwrap();
        (fence, Mailer::new(requests.path(), u64::MAX).unwrap(), requests)
    }

    #[sqlx::test]
    async fn the_job_is_fenced(pool: SqlitePool) {
        let (fence, mailer, _requests) = start(&pool).await;
        let open = "REPLACE INTO deliveries (id, address) VALUES (1, 'reader@example.com')";
        let setup = async || Ok(sqlx::raw_sql(open).execute(&pool).await.map(drop)?);
        assert_fenced(&fence, setup, || one_page(&mailer)).await;
    }

    #[sqlx::test]
    async fn a_deploy_in_the_middle_of_a_page_repeats_no_call(pool: SqlitePool) {
        let (old, mailer, requests) = start(&pool).await;
        let rows = "INSERT INTO deliveries (address) VALUES ('a@x'), ('silent@x'), ('b@x')";
        sqlx::raw_sql(rows).execute(&pool).await.unwrap();
        let sent = || std::fs::read_to_string(&requests).unwrap().lines().count();
        let deploy = async {
            while sent() == 0 {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
            old.shutdown(HOUR).await
        };
        // Polled in this order, so the shutdown begins before the silent call has timed out.
        let (_, result) = tokio::join!(biased; deploy, old.run(deliver(&mailer, &CONFIG)));
        result.unwrap();
        assert_eq!(sent(), 1);

        let new = Fence::builder(pool.clone()).build().await.unwrap();
        while new.run(one_page(&mailer)).await.unwrap() {}
        assert_eq!(sent(), 2);
        let statuses = sqlx::query_scalar::<_, String>("SELECT status FROM deliveries ORDER BY id");
        assert_eq!(statuses.fetch_all(&pool).await.unwrap(), ["sent", "failed", "sent"]);
    }
}
