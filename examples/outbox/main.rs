//! Publishes an event for each order, once each, although a response of the broker is lost.
//!
//! The database cannot fence a call to another system. So the service commits outbox rows together
//! with its own changes, and a continuous job delivers them with an idempotency key.
//!
//! Read [`job`] first, and run it with `cargo run --example outbox`.

mod job;

use std::{collections::HashSet, sync::Mutex, time::Duration};

use fence_runtime::Fence;
use sqlx::{SqlitePool, sqlite::SqliteConnectOptions};
use tokio::time::sleep;

pub(crate) enum PublishError {
    /// The broker has not published the event, and never will for this key. Throttling is `Other`.
    Refused(String),
    /// The broker may have published the event, as after a timeout.
    Other(anyhow::Error),
}

/// A mock message broker, with the keys that it has seen. Its second response is lost.
#[derive(Default)]
pub(crate) struct Broker(Mutex<HashSet<String>>);

impl Broker {
    async fn publish(&self, key: &str, order: i64) -> Result<(), PublishError> {
        if order <= 0 {
            println!("broker: refuses order {order}");
            return Err(PublishError::Refused("the ID must be positive".to_owned()));
        }
        let mut keys = self.0.lock().expect("no panic");
        let is_new = keys.insert(key.to_owned());
        let action = if is_new { "publishes" } else { "has already published" };
        println!("broker: {action} order {order}");
        if is_new && keys.len() == 2 {
            return Err(PublishError::Other(anyhow::anyhow!("the broker timed out")));
        }
        Ok(())
    }
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let options = SqliteConnectOptions::new().filename(directory.path().join("orders.db"));
    let pool = SqlitePool::connect_with(options.create_if_missing(true)).await?;
    sqlx::raw_sql(job::TABLES).execute(&pool).await?;
    let events = "INSERT INTO outbox (order_id) VALUES (12), (35), (0), (99)";
    sqlx::raw_sql(events).execute(&pool).await?;
    let fence = Fence::builder(pool.clone()).migrate().build().await?;
    let broker = Broker::default();

    let stop_when_done = async {
        let open = "SELECT 1 FROM outbox WHERE refusal IS NULL";
        while sqlx::query(open).fetch_optional(&pool).await?.is_some() {
            sleep(Duration::from_millis(50)).await;
        }
        anyhow::Ok(fence.shutdown(Duration::from_secs(5)).await)
    };
    // After the timeout, the scheduler starts the relay again.
    let scheduler = fence.scheduler().continuous(|| job::relay(&broker));
    tokio::select! {
        stopped = stop_when_done => stopped.map(drop),
        () = scheduler.run() => Ok(()),
    }
}

#[cfg(test)]
#[sqlx::test]
async fn the_job_is_fenced(pool: SqlitePool) -> anyhow::Result<()> {
    use fence_runtime::testing::assert_fenced;

    sqlx::raw_sql(job::TABLES).execute(&pool).await?;
    let fence = Fence::builder(pool.clone()).migrate().build().await?;
    let setup = async || {
        Ok(sqlx::raw_sql("REPLACE INTO outbox VALUES (1, 'a', 12, NULL)")
            .execute(&pool)
            .await
            .map(drop)?)
    };
    let broker = Broker::default();
    assert_fenced(&fence, setup, || job::relay(&broker)).await;
    Ok(())
}
