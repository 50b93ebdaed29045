//! Tests of the mailing job.

use std::{num::NonZeroUsize, time::Duration};

use anyhow::Result;
use fence_runtime::{Fence, FenceCtx, fenced_job, testing::assert_fenced};
use sqlx::{Sqlite, SqlitePool};
use tempfile::NamedTempFile;

use super::{
    job::{Config, TABLES, deliver, send_page},
    mailer::Mailer,
};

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
