//! A backfill that resumes from its cursor after a crash and converts each row exactly once.
//!
//! Run it with `cargo run --example backfill`. A child process crashes in its third batch. The
//! parent waits for the lease to expire and finishes the work.

use std::{env, path::Path, process};

use fence_runtime::{Error, Fence, FenceCtx, fenced_job};
use sqlx::{Sqlite, SqlitePool, sqlite::SqliteConnectOptions};

const TABLES: &str = "
    CREATE TABLE prices (id integer PRIMARY KEY, amount int);
    WITH RECURSIVE n (id) AS (SELECT 1 UNION ALL SELECT id + 1 FROM n WHERE id < 450)
    INSERT INTO prices SELECT id, 7 FROM n";

/// Converts euros to cents. Converting a row twice would corrupt it, so each batch commits
/// together with the cursor, and an old owner cannot commit after a takeover.
#[fenced_job(lease = "backfill:prices", once = "to-cents", ttl = "3s", wait = "30s")]
async fn convert_prices(ctx: &FenceCtx<Sqlite>, crash_at: Option<i64>) -> Result<i64, Error> {
    ctx.batches("convert", 0, async |tx, after: i64| {
        let convert = "UPDATE prices SET amount = amount * 100 WHERE id IN
                       (SELECT id FROM prices WHERE id > $1 ORDER BY id LIMIT 100) RETURNING id";
        let ids: Vec<i64> =
            sqlx::query_scalar(convert).bind(after).fetch_all(tx.executor()).await?;
        println!("token {}: converts {} rows after row {after}", ctx.fence_token(), ids.len());
        if crash_at == Some(after) {
            process::exit(1);
        }
        Ok(ids.into_iter().max())
    })
    .await
}

async fn replica(pool: SqlitePool, crash_at: Option<i64>) -> anyhow::Result<()> {
    let fence = Fence::builder(pool).migrate().build().await?;
    Ok(fence.run(convert_prices(crash_at)).await.map(drop)?)
}

async fn open(file: &Path) -> sqlx::Result<SqlitePool> {
    let options = SqliteConnectOptions::new().filename(file).create_if_missing(true);
    SqlitePool::connect_with(options).await
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    const CHILD_DATABASE: &str = "BACKFILL_CHILD_DATABASE";
    if let Some(file) = env::var_os(CHILD_DATABASE) {
        return replica(open(file.as_ref()).await?, Some(200)).await;
    }
    let directory = tempfile::tempdir()?;
    let file = directory.path().join("shop.db");
    let pool = open(&file).await?;
    sqlx::raw_sql(TABLES).execute(&pool).await?;

    process::Command::new(env::current_exe()?).env(CHILD_DATABASE, &file).status()?;
    println!("it has crashed before its commit; waiting for the lease to expire");
    replica(pool.clone(), None).await?;

    let count = sqlx::query_as("SELECT sum(amount = 700), count(*) FROM prices");
    let (converted, rows): (i64, i64) = count.fetch_one(&pool).await?;
    println!("{converted} of {rows} rows were converted exactly once");
    Ok(())
}

#[cfg(test)]
#[sqlx::test]
async fn the_job_is_fenced(pool: SqlitePool) -> anyhow::Result<()> {
    use fence_runtime::testing::assert_fenced;

    sqlx::raw_sql(TABLES).execute(&pool).await?;
    let fence = Fence::builder(pool.clone()).migrate().build().await?;
    let setup = async || {
        Ok(sqlx::raw_sql("UPDATE prices SET amount = 7").execute(&pool).await.map(drop)?)
    };
    assert_fenced(&fence, setup, || convert_prices(None)).await;
    Ok(())
}
