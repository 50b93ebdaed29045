//! A payout is killed between its steps. Another process resumes it, and debits nothing twice.
//!
//! Read [`job`] first, and run it with `cargo run --example payout`.

mod job;

use std::{env, fs, future::ready, path::PathBuf, process, time::Duration};

use fence_runtime::Fence;
use sqlx::{SqlitePool, query_scalar, sqlite::SqliteConnectOptions};

use self::job::{Outcome, Transfer, open_payouts, pay_out};

async fn add_payout(pool: &SqlitePool) -> sqlx::Result<()> {
    sqlx::raw_sql(job::TABLES).execute(pool).await?;
    sqlx::raw_sql("INSERT INTO payouts (cents) VALUES (2500)").execute(pool).await?;
    Ok(())
}

async fn first_payout(pool: &SqlitePool) -> sqlx::Result<String> {
    query_scalar("SELECT reference FROM payouts WHERE id = 1").fetch_one(pool).await
}

/// A mock bank that keeps a file for each transfer. It would pay a repeated one again, as a bank
/// does that has forgotten the idempotency key.
#[derive(Clone)]
pub(crate) struct Bank {
    transfers: PathBuf,
    kills_caller: bool,
}

impl Bank {
    /// Sends `key` as the idempotency key, and as a reference that the bank keeps.
    fn transfer(&self, key: &str, cents: i64) -> impl Future<Output = anyhow::Result<Transfer>> {
        ready(self.pay(key, cents))
    }

    /// Must return each transfer from the moment that the bank accepts it, if only as pending. With
    /// a lookup that lags, a retry could pay again.
    fn find(&self, key: &str) -> impl Future<Output = anyhow::Result<Option<Transfer>>> {
        ready(self.look_up(key))
    }

    fn pay(&self, key: &str, cents: i64) -> anyhow::Result<Transfer> {
        if cents <= 0 {
            return Ok(Transfer::Final(Outcome::Refused));
        }
        if cents > 1_000_000 {
            return Ok(Transfer::Pending); // held for a review
        }
        fs::write(self.transfers.join(uuid::Uuid::new_v4().to_string()), key)?;
        println!("bank: pays {cents} cents");
        if self.kills_caller {
            process::exit(1);
        }
        Ok(Transfer::Final(Outcome::Paid))
    }

    fn look_up(&self, key: &str) -> anyhow::Result<Option<Transfer>> {
        for transfer in fs::read_dir(&self.transfers)? {
            if fs::read_to_string(transfer?.path())? == key {
                println!("bank: finds the transfer");
                return Ok(Some(Transfer::Final(Outcome::Paid)));
            }
        }
        Ok(None)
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
    add_payout(&pool).await?;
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

    add_payout(&pool).await?;
    let fence = Fence::builder(pool.clone()).migrate().build().await?;
    let directory = tempfile::tempdir()?;
    let bank = Bank { transfers: directory.path().into(), kills_caller: false };
    let setup = async || {
        Ok(sqlx::raw_sql("UPDATE payouts SET outcome = NULL").execute(&pool).await.map(drop)?)
    };
    let reference = first_payout(&pool).await?;
    assert_fenced(&fence, setup, || pay_out(bank.clone(), reference.clone())).await;
    Ok(())
}
