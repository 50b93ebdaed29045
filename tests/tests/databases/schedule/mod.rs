//! Schedules, retries, history and the scheduler.

mod calendar;
mod clock;
mod costs;
mod edits;
mod filling;
mod history;
#[cfg(feature = "servers")]
mod locked_leases;
mod passes;
#[cfg(feature = "servers")]
mod races;
mod requests;
mod retries;
#[cfg(feature = "servers")]
pub mod sets;
mod tenants;
mod turns;
#[cfg(feature = "servers")]
mod year;

use std::time::Duration;

use fence_runtime::{Backend, Fence, FenceCtx, Scheduler, Work, admin::Health};
use fence_tests::{
    app::{eventually, on},
    jobs::{Job, job},
    owner::Named,
    parked::HOUR,
    servers::TestDb,
};

const LEASE: &str = "ledger:closing";
const POLL: Duration = Duration::from_millis(20);
const YEAR: Duration = Duration::from_secs(365 * 24 * 3600);
const EFFECTS: &str = "CREATE TABLE effects (lease VARCHAR(99), work_key VARCHAR(99), \
                       since BIGINT, through BIGINT)";
const RUNS: &str = "SELECT outcome, attempt FROM fenced_job_history WHERE fence_token > 0 \
                    ORDER BY fence_token";

type TestJob<D> = Job<'static, <D as TestDb>::Db, (), anyhow::Error>;

/// Due at once, and then not for half a year.
pub fn yearly() -> Work {
    static OFFSET: std::sync::LazyLock<u64> = std::sync::LazyLock::new(|| {
        (std::time::UNIX_EPOCH.elapsed().unwrap() + YEAR / 2).as_secs() % YEAR.as_secs()
    });
    Work::every(YEAR, Duration::from_secs(*OFFSET))
}

async fn replica<D: TestDb>(db: &D, who: &str) -> Fence<D::Db> {
    let builder = db.builder(db.pool_as(who, 4)).holder(who).default_ttl(HOUR);
    builder.history(YEAR * 50).build().await.unwrap()
}

fn scheduler<'a, DB: Backend>(fence: &Fence<DB>) -> Scheduler<'a, DB> {
    fence.scheduler().poll_interval(POLL)
}

/// Completes a run with a row in `effects`.
async fn write<D: TestDb>(ctx: &FenceCtx<D::Db, Named>) -> anyhow::Result<()> {
    let period = ctx.period()?;
    let [since, through] =
        [period.previous_local(), period.at_local()].map(|it| it.timestamp().as_second());
    let (lease, key) = (ctx.lease_name(), ctx.work_key().unwrap());
    let sql = format!("INSERT INTO effects VALUES ('{lease}', '{key}', {since}, {through})");
    ctx.complete(async |tx| {
        on::<D>(tx.executor(), sql).await.map(drop).map_err(|error| anyhow::anyhow!("{error}"))
    })
    .await
}

fn writing<D: TestDb>(lease: &str, work: Work) -> TestJob<D> {
    job(lease, |ctx| Box::pin(write::<D>(ctx))).work(work)
}

fn failing<D: TestDb>(lease: &str, work: Work) -> TestJob<D> {
    job(lease, |_| Box::pin(async { anyhow::bail!("the bank's API: größe") })).work(work)
}

/// Each row as its values, separated by spaces.
async fn rows(db: &impl TestDb, sql: &str) -> Vec<String> {
    let line = |row: Vec<Option<String>>| {
        row.iter().map(|value| value.as_deref().unwrap_or("-")).collect::<Vec<_>>().join(" ")
    };
    db.sql(sql).await.values.into_iter().map(line).collect()
}

async fn await_rows(db: &impl TestDb, sql: &str, expected: &[&str]) {
    let seen = std::sync::Mutex::new(Vec::new());
    let gives = async || {
        let rows = rows(db, sql).await;
        if *seen.lock().unwrap() != rows {
            println!("{sql} gives {rows:?}");
        }
        seen.lock().unwrap().clone_from(&rows);
        rows == expected
    };
    eventually(&format!("{sql} gives {expected:?}"), gives).await;
}

async fn health<DB: Backend>(fence: &Fence<DB>, lease: &str) -> Health {
    fence.admin().lease(&lease.parse().unwrap()).await.unwrap().unwrap().health
}

/// Makes one pass of `repeat`, which waits for the job's backoff.
async fn repeat_once<D: TestDb>(fence: &Fence<D::Db>, job: TestJob<D>) {
    let mut job = Some(job);
    tokio::select! {
        biased;
        () = fence.repeat(HOUR, || job.take().unwrap()) => unreachable!(),
        () = fence.released() => {}
    }
}
