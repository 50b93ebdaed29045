//! Replica A loses its lease in the middle of a job. B finishes the job, and the database rejects
//! A's late write.
//!
//! Run it with `cargo run -p quickstart`. It uses a temporary SQLite file.

use std::time::Duration;

use fence_runtime::{Error, Fence, FenceCtx, fenced_job};
use sqlx::{Sqlite, SqlitePool, sqlite::SqliteConnectOptions};
use tokio::sync::oneshot;

/// `closings` has no unique key, to show that the fence alone prevents a second closing.
pub(crate) const TABLES: &str = "
    CREATE TABLE entries (month text, cents int, closing text);
    CREATE TABLE closings (month text, cents int);
    INSERT INTO entries (month, cents) VALUES ('2026-01', 1200), ('2026-01', 350), ('2026-02', 99)";

/// An entry that arrives after its month was closed goes into the next closing.
/// A month is closed only once. A scheduled job can be rerun, so it must mark with a fresh ID.
const MARK: &str = "UPDATE entries SET closing = $1 WHERE closing IS NULL AND month <= $1";
const CLOSE: &str = "
    INSERT INTO closings SELECT $1, coalesce(sum(cents), 0) FROM entries WHERE closing = $1
    RETURNING cents";

/// `lease` allows one owner at a time across all replicas. `once` skips a month that is done.
#[fenced_job(lease = "ledger:closing", once = "{month}")]
pub(crate) async fn close_books<F: Future + Send>(
    ctx: &FenceCtx<Sqlite>,
    month: &str,
    slow_work: F,
) -> Result<i64, Error> {
    // No transaction is open, and the lease is renewed in the background.
    slow_work.await;

    // One commit stores both writes, records the month as done and releases the lease. If another
    // replica has taken over in the meantime, the database rejects the transaction.
    ctx.complete(async |tx| {
        sqlx::query(MARK).bind(month).execute(tx.executor()).await?;
        Ok(sqlx::query_scalar(CLOSE).bind(month).fetch_one(tx.executor()).await?)
    })
    .await
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let options = SqliteConnectOptions::new().filename(directory.path().join("ledger.db"));
    let pool = SqlitePool::connect_with(options.create_if_missing(true)).await?;
    sqlx::raw_sql(TABLES).execute(&pool).await?;

    // In production, replicas are separate processes. `migrate` creates fence's own tables.
    let a = Fence::builder(pool.clone()).holder("A").migrate().build().await?;
    let b = Fence::builder(pool.clone()).holder("B").migrate().build().await?;

    let (wake_a, stall) = oneshot::channel();
    let run_of_a = a.start(close_books("2026-01", stall)).await?;
    // A frozen process loses its lease after 30 s. The revocation stands in for that freeze.
    let lease = "ledger:closing".parse()?;
    b.admin().revoke(&lease, Duration::from_secs(5), "a simulated freeze").await?;
    println!("A stalls while closing 2026-01, and loses its lease (revoked, to simulate a freeze)");

    let cents = b.run(close_books("2026-01", async {})).await?;
    println!("B takes over, and closes 2026-01 at {cents} cents");

    let _ = wake_a.send(());
    match run_of_a.await {
        Err(error) if error.is_lost() => println!("A wakes up, and the database rejects its write"),
        other => anyhow::bail!("A should have been rejected, but returned {other:?}"),
    }

    let rows: i64 = sqlx::query_scalar("SELECT count(*) FROM closings").fetch_one(&pool).await?;
    println!("closings in the database: {rows}");
    Ok(())
}
