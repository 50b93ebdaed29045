//! A backfill that resumes from its cursor after a crash and converts each row exactly once.
//!
//! Read [`job`] first, and run it with `cargo run --example backfill`. A child process crashes in
//! its third batch. The parent changes some rows as a service would, and finishes the work.

mod job;

use std::{env, path::Path, process, time::Duration};

use fence_runtime::Fence;
use sqlx::{
    SqlitePool,
    sqlite::{SqliteConnectOptions, SqlitePoolOptions},
};

/// The type of the primary key. The job also works with text and UUIDs.
type Id = i64;

const TABLES: &str = "
    CREATE TABLE prices (id integer PRIMARY KEY, amount int, unit text NOT NULL DEFAULT 'euro');
    WITH RECURSIVE n (id) AS (SELECT 1 UNION ALL SELECT id + 1 FROM n WHERE id < 450)
    INSERT INTO prices (id, amount) SELECT id, 7 FROM n";
const SERVICE_WRITES: &str = "
    INSERT INTO prices (amount, unit) VALUES (700, 'cent');
    UPDATE prices SET amount = 700, unit = 'cent' WHERE id = 300;
    DELETE FROM prices WHERE id = 200";

async fn replica(pool: SqlitePool) -> anyhow::Result<()> {
    let fence = Fence::builder(pool).default_ttl(Duration::from_secs(3)).migrate().build().await?;
    Ok(fence.run(job::convert_prices()).await?)
}

fn options(file: &Path) -> SqliteConnectOptions {
    SqliteConnectOptions::new().filename(file).create_if_missing(true)
}

/// A pool that ends the process in the middle of the UPDATE that changes price 250.
fn crashing_pool(file: &Path) -> SqlitePool {
    let pool = SqlitePoolOptions::new().after_connect(|connection, _| {
        Box::pin(async move {
            connection.lock_handle().await?.set_update_hook(|change| {
                if change.table == "prices" && change.rowid == 250 {
                    process::exit(1);
                }
            });
            Ok(())
        })
    });
    pool.connect_lazy_with(options(file))
}

async fn print_progress(pool: &SqlitePool) -> sqlx::Result<()> {
    let count = sqlx::query_as("SELECT sum(amount = 700), count(*) FROM prices");
    let (converted, rows): (i64, i64) = count.fetch_one(pool).await?;
    println!("{converted} of {rows} prices have the right amount in cents");
    Ok(())
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    const CHILD_DATABASE: &str = "BACKFILL_CHILD_DATABASE";
    if let Some(file) = env::var_os(CHILD_DATABASE) {
        return replica(crashing_pool(file.as_ref())).await;
    }
    let directory = tempfile::tempdir()?;
    let file = directory.path().join("shop.db");
    let pool = SqlitePool::connect_with(options(&file)).await?;
    sqlx::raw_sql(TABLES).execute(&pool).await?;

    process::Command::new(env::current_exe()?).env(CHILD_DATABASE, &file).status()?;
    println!("the first replica has crashed in its third batch");
    print_progress(&pool).await?;

    println!("the service inserts, changes and deletes a price");
    sqlx::raw_sql(SERVICE_WRITES).execute(&pool).await?;

    println!("another replica waits for the lease to expire, and continues");
    replica(pool.clone()).await?;
    Ok(print_progress(&pool).await?)
}

#[cfg(test)]
#[sqlx::test]
async fn the_job_is_fenced(pool: SqlitePool) -> anyhow::Result<()> {
    use fence_runtime::testing::assert_fenced;

    sqlx::raw_sql(TABLES).execute(&pool).await?;
    let fence = Fence::builder(pool.clone()).migrate().build().await?;
    let reset = "UPDATE prices SET amount = 7, unit = 'euro'";
    let setup = async || Ok(sqlx::raw_sql(reset).execute(&pool).await.map(drop)?);
    assert_fenced(&fence, setup, job::convert_prices).await;
    Ok(())
}
