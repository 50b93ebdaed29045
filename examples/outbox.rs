//! Pays invoices through an external provider, once each, although a response is lost.
//!
//! The database cannot fence a call to another system. So the service commits outbox rows together
//! with its own changes, and a continuous job delivers them with an idempotency key.
//!
//! Run it with `cargo run --example outbox`.

use std::{collections::HashMap, sync::Mutex, time::Duration};

use fence_runtime::{Fence, FenceCtx, fenced_job};
use sqlx::{Sqlite, SqlitePool, sqlite::SqliteConnectOptions};
use tokio::time::{sleep, timeout};

const OUTBOX: &str = "CREATE TABLE outbox (invoice int PRIMARY KEY, cents int);
                      INSERT INTO outbox VALUES (1, 1200), (2, 350), (3, 9900)";

#[fenced_job(lease = "outbox:relay")]
async fn relay(ctx: &FenceCtx<Sqlite>, provider: &Provider) -> anyhow::Result<()> {
    while !ctx.is_stopping() {
        if !pay_next(ctx, provider).await? {
            let _ = timeout(Duration::from_secs(1), ctx.stopping()).await;
        }
    }
    Ok(())
}

/// Sends a payment, then deletes its row. A failure between the two causes a second request.
/// Returns false if the outbox is empty.
async fn pay_next(ctx: &FenceCtx<Sqlite>, provider: &Provider) -> anyhow::Result<bool> {
    let next = sqlx::query_as("SELECT invoice, cents FROM outbox ORDER BY invoice LIMIT 1");
    let next: Option<(i64, i64)> = next.fetch_optional(ctx.read().await?.executor()).await?;
    let Some((invoice, cents)) = next else { return Ok(false) };
    // Every owner of the lease computes the same key, so the provider can detect a repeat.
    provider.pay(ctx.idempotency_key(&format!("invoice:{invoice}")), cents)?;
    ctx.execute(sqlx::query("DELETE FROM outbox WHERE invoice = $1").bind(invoice)).await?;
    println!("token {}: paid invoice {invoice}", ctx.fence_token());
    Ok(true)
}

/// A mock payment API, with the cents for each key. Its second response is lost.
#[derive(Default)]
struct Provider(Mutex<HashMap<String, i64>>);

impl Provider {
    fn pay(&self, key: String, cents: i64) -> anyhow::Result<()> {
        let mut payments = self.0.lock().expect("no panic");
        let is_new = payments.insert(key, cents).is_none();
        println!("provider: {} {cents} cents", if is_new { "pays" } else { "has already paid" });
        anyhow::ensure!(!is_new || payments.len() != 2, "the provider timed out");
        Ok(())
    }
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let options = SqliteConnectOptions::new().filename(directory.path().join("invoices.db"));
    let pool = SqlitePool::connect_with(options.create_if_missing(true)).await?;
    sqlx::raw_sql(OUTBOX).execute(&pool).await?;
    let (fence, provider) =
        (Fence::builder(pool.clone()).migrate().build().await?, Provider::default());

    let stop_when_empty = async {
        while sqlx::query("SELECT 1 FROM outbox").fetch_optional(&pool).await?.is_some() {
            sleep(Duration::from_millis(50)).await;
        }
        anyhow::Ok(fence.shutdown(Duration::from_secs(5)).await)
    };
    // After the timeout, the scheduler starts the relay again.
    let scheduler = fence.scheduler().continuous(|| relay(&provider));
    tokio::select! {
        stopped = stop_when_empty => stopped.map(drop),
        () = scheduler.run() => Ok(()),
    }
}

/// The relay never ends, so its test runs one pass.
#[cfg(test)]
#[fenced_job(lease = "outbox:relay")]
async fn one_pass(ctx: &FenceCtx<Sqlite>) -> anyhow::Result<bool> {
    pay_next(ctx, &Provider::default()).await
}

#[cfg(test)]
#[sqlx::test]
async fn the_job_is_fenced(pool: SqlitePool) -> anyhow::Result<()> {
    use fence_runtime::testing::assert_fenced;

    sqlx::raw_sql(OUTBOX).execute(&pool).await?;
    let fence = Fence::builder(pool.clone()).migrate().build().await?;
    let setup = async || {
        Ok(sqlx::raw_sql("REPLACE INTO outbox VALUES (1, 1200)").execute(&pool).await.map(drop)?)
    };
    assert_fenced(&fence, setup, one_pass).await;
    Ok(())
}
