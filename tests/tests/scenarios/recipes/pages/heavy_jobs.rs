//! The recipe for heavy jobs beside a frequent one. This file supplies its helpers.

use fence_tests::{
    app::eventually,
    parked::HOUR,
    servers::{TestDb, postgres},
};
use sqlx::PgPool;
use tokio_util::sync::CancellationToken;

include!("../../../../../examples/recipes/heavy_jobs.rs");

async fn note(pool: &PgPool, event: &str) -> anyhow::Result<()> {
    sqlx::query("INSERT INTO events VALUES ($1)").bind(event).execute(pool).await?;
    Ok(())
}

/// Works until the shutdown.
async fn rebuild(pool: &PgPool, stop: CancellationToken) -> anyhow::Result<()> {
    note(pool, "heavy").await?;
    stop.cancelled().await;
    Ok(())
}

use rebuild as archive;

async fn ping(pool: &PgPool) -> anyhow::Result<()> {
    note(pool, "ping").await
}

#[tokio::test]
async fn postgres_one_heavy_job_runs_on_each_replica_beside_the_frequent_one() {
    let db = postgres().await;
    db.sql("CREATE TABLE events (name text)").await;
    let count =
        async |name| db.int(format!("SELECT count(*) FROM events WHERE name = '{name}'")).await;
    let (first, second) = (db.fence().await, db.fence().await);
    start_jobs(&first);
    eventually("a heavy job runs", async || count("heavy").await > 0).await;
    let pings = count("ping").await;
    eventually("the frequent job runs", async || count("ping").await >= pings + 2).await;
    assert_eq!(count("heavy").await, 1);

    start_jobs(&second);
    eventually("the other heavy job runs", async || count("heavy").await == 2).await;
    assert!(second.shutdown(HOUR).await.is_empty() && first.shutdown(HOUR).await.is_empty());
}
