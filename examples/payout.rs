//! A payout is killed between its steps. Another process resumes it, and debits nothing twice.
//!
//! Run it with `cargo run --example payout`.

use std::{env, fs, path::PathBuf, process, time::Duration};

use fence_runtime::{Fence, FenceCtx, fenced_job};
use sqlx::{Sqlite, SqlitePool, query, query_scalar, sqlite::SqliteConnectOptions};

/// The bank's key derives from the lease's name, which therefore has a random `reference`. After a
/// restore, a new payout can get the `id` of a lost one, and the bank would take it for a repeat.
const TABLES: &str = "
    CREATE TABLE payouts (
        id integer PRIMARY KEY AUTOINCREMENT,
        reference text NOT NULL UNIQUE DEFAULT (hex(randomblob(16))),
        cents int,
        receipt text);
    CREATE TABLE ledger (payout int, cents int);
    INSERT INTO payouts (cents) VALUES (2500)";
const DEBIT: &str =
    "INSERT INTO ledger SELECT id, -cents FROM payouts WHERE reference = $1 RETURNING -cents";
const MARK_PAID: &str = "UPDATE payouts SET receipt = $2 WHERE reference = $1";

#[fenced_job(
    lease = "payout:{reference}",
    once = "pay",
    ttl = "2s",
    backoff = "1s",
    max_attempts = 5
)]
async fn pay_out(ctx: &FenceCtx<Sqlite>, bank: Bank, reference: String) -> anyhow::Result<()> {
    let debit = query_scalar(DEBIT).bind(&reference);
    let cents: i64 =
        ctx.step("debit", async |tx| anyhow::Ok(debit.fetch_one(tx.executor()).await?)).await?;
    let receipt = ctx.effect("transfer", async |key| bank.transfer(key, cents)).await?;
    let paid = query(MARK_PAID).bind(&reference).bind(receipt);
    ctx.complete(async |tx| tx.terminal(paid).await).await?;
    Ok(())
}

/// fence stores no arguments. The service's own table says what is open.
async fn open_payouts(pool: SqlitePool) -> sqlx::Result<Vec<String>> {
    query_scalar("SELECT reference FROM payouts WHERE receipt IS NULL").fetch_all(&pool).await
}

async fn first_payout(pool: &SqlitePool) -> sqlx::Result<String> {
    query_scalar("SELECT reference FROM payouts WHERE id = 1").fetch_one(pool).await
}

/// A mock bank that keeps a file for each idempotency key.
#[derive(Clone)]
struct Bank {
    transfers: PathBuf,
    kills_caller: bool,
}

impl Bank {
    fn transfer(&self, key: &str, cents: i64) -> anyhow::Result<String> {
        let is_new = fs::File::create_new(self.transfers.join(key)).is_ok();
        println!("bank: {} {cents} cents", if is_new { "pays" } else { "has already paid" });
        if self.kills_caller {
            process::exit(1);
        }
        Ok(format!("receipt {key}"))
    }
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    const CHILD_DIRECTORY: &str = "PAYOUT_CHILD_DIRECTORY";
    let (directory, temporary) = match env::var_os(CHILD_DIRECTORY) {
        Some(directory) => (directory.into(), None),
        None => tempfile::tempdir().map(|it| (it.path().to_owned(), Some(it)))?,
    };
    let bank = Bank { transfers: directory.join("bank"), kills_caller: temporary.is_none() };
    let options = SqliteConnectOptions::new().filename(directory.join("payouts.db"));
    let pool = SqlitePool::connect_with(options.create_if_missing(true)).await?;
    let fence = Fence::builder(pool.clone()).migrate().build().await?;
    if bank.kills_caller {
        // As a request handler would, for a quick response.
        let reference = first_payout(&pool).await?;
        return Ok(fence.start(pay_out(bank, reference)).await?.await?);
    }
    sqlx::raw_sql(TABLES).execute(&pool).await?;
    fs::create_dir(&bank.transfers)?;
    process::Command::new(env::current_exe()?).env(CHILD_DIRECTORY, &directory).status()?;
    let lease = format!("payout:{}", first_payout(&pool).await?).parse()?;
    let status = fence.admin().lease(&lease).await?;
    for step in status.iter().flat_map(|it| &it.jobs).flat_map(|job| &job.last_step) {
        println!("the process has died; its last step: {step}");
    }

    let list = pool.clone();
    fence
        .scheduler()
        .each(move || open_payouts(list.clone()), move |it| pay_out(bank.clone(), it))
        .spawn();
    while !open_payouts(pool.clone()).await?.is_empty() {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    fence.shutdown(Duration::from_secs(5)).await;
    let debits: i64 = query_scalar("SELECT count(*) FROM ledger").fetch_one(&pool).await?;
    println!("debits: {debits}, transfers: {}", fs::read_dir(directory.join("bank"))?.count());
    Ok(())
}

#[cfg(test)]
#[sqlx::test]
async fn the_job_is_fenced(pool: SqlitePool) -> anyhow::Result<()> {
    use fence_runtime::testing::assert_fenced;

    sqlx::raw_sql(TABLES).execute(&pool).await?;
    let fence = Fence::builder(pool.clone()).migrate().build().await?;
    let directory = tempfile::tempdir()?;
    let bank = Bank { transfers: directory.path().into(), kills_caller: false };
    let setup = async || {
        Ok(sqlx::raw_sql("UPDATE payouts SET receipt = NULL").execute(&pool).await.map(drop)?)
    };
    let reference = first_payout(&pool).await?;
    assert_fenced(&fence, setup, || pay_out(bank.clone(), reference.clone())).await;
    Ok(())
}

/// The second database is the first one, restored to the time before its payout.
#[cfg(test)]
#[tokio::test]
async fn a_payout_with_the_id_of_a_lost_one_is_paid() -> anyhow::Result<()> {
    let transfers = tempfile::tempdir()?;
    let bank = Bank { transfers: transfers.path().into(), kills_caller: false };
    for _ in 0..2 {
        let directory = tempfile::tempdir()?;
        let options = SqliteConnectOptions::new().filename(directory.path().join("payouts.db"));
        let pool = SqlitePool::connect_with(options.create_if_missing(true)).await?;
        sqlx::raw_sql(TABLES).execute(&pool).await?;
        let fence = Fence::builder(pool.clone()).migrate().build().await?;
        fence.run(pay_out(bank.clone(), first_payout(&pool).await?)).await?;
    }
    assert_eq!(fs::read_dir(&bank.transfers)?.count(), 2);
    Ok(())
}
