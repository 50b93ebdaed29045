//! Pays invoices through an external provider, once each, although a response is lost.
//!
//! The database cannot fence a call to another system. So the service commits outbox rows together
//! with its own changes, and a continuous job delivers them with an idempotency key.
//!
//! Read [`job`] first, and run it with `cargo run --example outbox`.

mod job;

use std::{collections::HashMap, sync::Mutex, time::Duration};

use fence_runtime::Fence;
use sqlx::{SqlitePool, sqlite::SqliteConnectOptions};
use tokio::time::sleep;

pub(crate) enum PayError {
    /// The provider has not paid, and never will for this key.
    Refused(String),
    /// The provider may have paid, as after a timeout.
    Other(anyhow::Error),
}

/// A mock payment API, with the cents for each key. Its second response is lost.
#[derive(Default)]
pub(crate) struct Provider(Mutex<HashMap<String, i64>>);

impl Provider {
    async fn pay(&self, key: &str, cents: i64) -> Result<(), PayError> {
        if cents <= 0 {
            println!("provider: refuses {cents} cents");
            return Err(PayError::Refused("the amount must be positive".to_owned()));
        }
        let mut payments = self.0.lock().expect("no panic");
        let is_new = payments.insert(key.to_owned(), cents).is_none();
        println!("provider: {} {cents} cents", if is_new { "pays" } else { "has already paid" });
        if is_new && payments.len() == 2 {
            return Err(PayError::Other(anyhow::anyhow!("the provider timed out")));
        }
        Ok(())
    }
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let options = SqliteConnectOptions::new().filename(directory.path().join("invoices.db"));
    let pool = SqlitePool::connect_with(options.create_if_missing(true)).await?;
    sqlx::raw_sql(job::TABLES).execute(&pool).await?;
    let payments = "INSERT INTO outbox (cents) VALUES (1200), (350), (0), (9900)";
    sqlx::raw_sql(payments).execute(&pool).await?;
    let fence = Fence::builder(pool.clone()).migrate().build().await?;
    let provider = Provider::default();

    let stop_when_done = async {
        let open = "SELECT 1 FROM outbox WHERE refusal IS NULL";
        while sqlx::query(open).fetch_optional(&pool).await?.is_some() {
            sleep(Duration::from_millis(50)).await;
        }
        anyhow::Ok(fence.shutdown(Duration::from_secs(5)).await)
    };
    // After the timeout, the scheduler starts the relay again.
    let scheduler = fence.scheduler().continuous(|| job::relay(&provider));
    tokio::select! {
        stopped = stop_when_done => stopped.map(drop),
        () = scheduler.run() => Ok(()),
    }
}

/// The relay never ends, so its test runs one pass.
#[cfg(test)]
#[fence_runtime::fenced_job(lease = "outbox:relay")]
async fn one_pass(ctx: &fence_runtime::FenceCtx<sqlx::Sqlite>) -> anyhow::Result<bool> {
    job::pay_next(ctx, &Provider::default()).await
}

#[cfg(test)]
#[sqlx::test]
async fn the_job_is_fenced(pool: SqlitePool) -> anyhow::Result<()> {
    use fence_runtime::testing::assert_fenced;

    sqlx::raw_sql(job::TABLES).execute(&pool).await?;
    let fence = Fence::builder(pool.clone()).migrate().build().await?;
    let setup = async || {
        Ok(sqlx::raw_sql("REPLACE INTO outbox VALUES (1, 'a', 1200, NULL)")
            .execute(&pool)
            .await
            .map(drop)?)
    };
    assert_fenced(&fence, setup, one_pass).await;
    Ok(())
}
