//! One variant of the benchmark `side_by_side`, which compiles it against several releases. It may
//! therefore use only the API of c950d53, except behind the feature `format-6`.
//!
//! `contender URL WORKLOAD JOBS` prints 0 when it is ready, and then the number of jobs that it has
//! finished in each round. A `burst` starts its rounds by its schedule. Transactions, steps and
//! the baselines start at one line of input and stop at the next. `idle` only has schedules that
//! are not due, and `timed` adds five jobs that print their start delay every second. A `replica`
//! or a `slow replica` shares its jobs with other processes, and prints nothing more.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use fence_runtime::{Backend, Error, Fence, FenceCtx, fenced_job};
use sqlx::{
    AssertSqlSafe, Database, Executor, MySql, Pool, Postgres, Sqlite, migrate::Migrate,
    pool::PoolOptions, query::Query,
};
use tokio::sync::watch;

const AT_ONCE: usize = 8;

type QueryOf<DB> = Query<'static, DB, <DB as Database>::Arguments>;

trait Dialect: Backend<Connection: Migrate> {
    const BEGIN: &'static str;
    /// The time in seconds.
    const NOW: &'static str;
    const PARAMETER: &'static str;

    /// A prepared statement, with `row` as its only parameter.
    fn query(sql: String, row: usize) -> QueryOf<Self>;

    fn write(row: usize) -> QueryOf<Self> {
        let id = Self::PARAMETER;
        Self::query(format!("UPDATE runs SET counter = counter + 1 WHERE id = {id}"), row)
    }
}

macro_rules! dialect {
    ($db:ty, $begin:literal, $now:literal, $parameter:literal) => {
        impl Dialect for $db {
            const BEGIN: &'static str = $begin;
            const NOW: &'static str = $now;
            const PARAMETER: &'static str = $parameter;

            fn query(sql: String, row: usize) -> QueryOf<Self> {
                sqlx::query(AssertSqlSafe(sql)).bind(row as i64)
            }
        }
    };
}
dialect!(Postgres, "BEGIN", "extract(epoch FROM now())", "$1");
dialect!(MySql, "BEGIN", "UNIX_TIMESTAMP(NOW(3))", "?");
dialect!(Sqlite, "BEGIN IMMEDIATE", "(julianday('now') * 86400)", "?");

struct Rounds {
    jobs: usize,
    started: AtomicUsize,
    finished: AtomicUsize,
    is_on: watch::Sender<bool>,
}

impl Rounds {
    /// Waits for a round, and returns the row to write.
    async fn next_row(&self) -> usize {
        if !*self.is_on.borrow() {
            _ = self.is_on.subscribe().wait_for(|is_on| *is_on).await;
        }
        self.started.fetch_add(1, Relaxed) % self.jobs
    }
}

#[fenced_job(lease = "tenant:{row}", cron = "*/12 * * * * *", tz = "UTC", required = false)]
async fn scheduled<DB: Dialect>(
    ctx: &FenceCtx<DB>,
    row: usize,
    rounds: Arc<Rounds>,
) -> Result<(), Error> {
    ctx.complete(async |tx| tx.terminal(DB::write(row)).await).await?;
    if (rounds.finished.fetch_add(1, Relaxed) + 1).is_multiple_of(rounds.jobs) {
        println!("{}", rounds.jobs);
    }
    Ok(())
}

#[fenced_job(lease = "tenant:{row}", cron = "* * * * *", tz = "UTC", required = false)]
async fn quick<DB: Dialect>(ctx: &FenceCtx<DB>, row: usize) -> Result<(), Error> {
    ctx.complete(async |tx| tx.terminal(DB::write(row)).await.map(drop)).await
}

#[fenced_job(lease = "tenant:{row}", cron = "*/2 * * * *", tz = "UTC", required = false)]
async fn slow<DB: Dialect>(ctx: &FenceCtx<DB>, row: usize) -> Result<(), Error> {
    tokio::time::sleep(Duration::from_millis(200)).await;
    ctx.complete(async |tx| tx.terminal(DB::write(row)).await.map(drop)).await
}

#[fenced_job(lease = "tenant:{tenant}:billing", cron = "30 2 29 2 *", tz = "Europe/Berlin")]
async fn idle<DB: Dialect>(_: &FenceCtx<DB>, tenant: usize) -> Result<(), Error> {
    Ok(())
}

#[fenced_job(lease = "timed:{number}", cron = "* * * * * *", tz = "UTC")]
async fn timed<DB: Dialect>(ctx: &FenceCtx<DB>, number: usize) -> Result<(), Error> {
    let due = ctx.period().expect("a scheduled job has a period").at();
    println!("{}", due.elapsed().unwrap_or_default().as_micros());
    Ok(())
}

#[fenced_job(lease = "client:{client}")]
async fn transactions<DB: Dialect>(
    ctx: &FenceCtx<DB>,
    client: usize,
    rounds: Arc<Rounds>,
) -> Result<(), Error> {
    loop {
        ctx.execute(DB::write(rounds.next_row().await)).await?;
        rounds.finished.fetch_add(1, Relaxed);
    }
}

/// A unit of work has a limited number of steps, so each client does one unit after another.
#[cfg(feature = "format-6")]
#[fenced_job(lease = "client:{client}", once = "{unit}")]
async fn steps<DB: Dialect>(
    ctx: &FenceCtx<DB>,
    client: usize,
    unit: usize,
    rounds: Arc<Rounds>,
) -> Result<(), Error> {
    for step in 0..10_000 {
        let write = DB::write(rounds.next_row().await);
        ctx.step(step.to_string(), async |tx| tx.terminal(write).await.map(drop)).await?;
        rounds.finished.fetch_add(1, Relaxed);
    }
    Ok(())
}

/// The write without fencing. With `locks`, it is between the two statements of ShedLock.
async fn unfenced<DB: Dialect>(pool: Pool<DB>, rounds: Arc<Rounds>, locks: bool) -> sqlx::Result<()>
where
    for<'c> &'c mut DB::Connection: Executor<'c, Database = DB>,
{
    let (now, name) = (DB::NOW, DB::PARAMETER);
    let lock = format!(
        "UPDATE shedlock SET lock_until = {now} + 30, locked_at = {now}, locked_by = 'bench' \
         WHERE name = {name} AND lock_until <= {now}"
    );
    let unlock = format!(
        "UPDATE shedlock SET lock_until = {now} WHERE name = {name} AND locked_by = 'bench'"
    );
    loop {
        let row = rounds.next_row().await;
        if locks {
            DB::query(lock.clone(), row).execute(&mut *pool.acquire().await?).await?;
        }
        let mut tx = pool.begin_with(DB::BEGIN).await?;
        DB::write(row).execute(&mut *tx).await?;
        tx.commit().await?;
        if locks {
            DB::query(unlock.clone(), row).execute(&mut *pool.acquire().await?).await?;
        }
        rounds.finished.fetch_add(1, Relaxed);
    }
}

async fn start<DB: Dialect>(url: &str, workload: &str, rounds: Arc<Rounds>) -> Result<(), Error>
where
    for<'c> &'c mut DB::Connection: Executor<'c, Database = DB>,
{
    // On SQLite, each further connection must reload its page cache after another one's write.
    let (pooled, fenced) = if DB::NAME == "SQLite" { (1, 1) } else { (16, AT_ONCE) };
    let pool = PoolOptions::<DB>::new().max_connections(pooled).test_before_acquire(false);
    let pool = pool.acquire_timeout(Duration::from_secs(60)).connect_lazy(url)?;
    let builder =
        || Fence::builder(pool.clone()).isolation(fence_runtime::Isolation::ReadCommitted);
    let fence = || builder().fenced_connections(fenced).migrate().build();
    let jobs = rounds.jobs;
    let rows = move || async move { Ok::<_, Error>(0..jobs) };
    match workload {
        "replica" => {
            tokio::spawn(fence().await?.scheduler().each(rows, quick).run());
        }
        "slow replica" => {
            let builder = builder().history(Duration::from_secs(3600));
            tokio::spawn(builder.migrate().build().await?.scheduler().each(rows, slow).run());
        }
        "burst" => {
            let scheduler = fence().await?.scheduler().concurrency(AT_ONCE);
            tokio::spawn(scheduler.each(rows, move |row| scheduled(row, rounds.clone())).run());
        }
        "idle" | "timed" => {
            let list = |count: usize| move || async move { Ok::<_, Error>(0..count) };
            let timed_jobs = if workload == "timed" { 5 } else { 0 };
            let scheduler = fence().await?.scheduler().each(list(rounds.jobs), idle);
            tokio::spawn(scheduler.each(list(timed_jobs), timed).run());
        }
        "transaction" => {
            let fence = fence().await?;
            for client in 0..AT_ONCE {
                let run = fence.run(transactions(client, rounds.clone()));
                tokio::spawn(async { run.await.expect("a fenced transaction has failed") });
            }
        }
        #[cfg(feature = "format-6")]
        "step" => {
            let fence = fence().await?;
            for client in 0..AT_ONCE {
                let fence = fence.clone();
                let rounds = rounds.clone();
                tokio::spawn(async move {
                    for unit in 0..=usize::MAX {
                        let run = fence.run(steps(client, unit, rounds.clone()));
                        run.await.expect("a step has failed");
                    }
                });
            }
        }
        _ => (0..AT_ONCE).for_each(|_| {
            let run = unfenced(pool.clone(), rounds.clone(), workload == "lock table");
            tokio::spawn(async { run.await.expect("a transaction has failed") });
        }),
    }
    Ok(())
}

#[tokio::main]
async fn main() -> Result<(), Error> {
    let [url, workload, jobs] = [1, 2, 3].map(|n| std::env::args().nth(n).unwrap_or_default());
    let rounds = Arc::new(Rounds {
        jobs: jobs.parse().expect("usage: contender URL WORKLOAD JOBS"),
        started: 0.into(),
        finished: 0.into(),
        is_on: watch::Sender::new(false),
    });
    match url.split(':').next() {
        Some("sqlite") => start::<Sqlite>(&url, &workload, rounds.clone()).await?,
        Some("mysql" | "mariadb") => start::<MySql>(&url, &workload, rounds.clone()).await?,
        _ => start::<Postgres>(&url, &workload, rounds.clone()).await?,
    }
    println!("0");
    // Blocks only the main thread, which runs no task.
    for _ in std::io::stdin().lines() {
        let was_on = *rounds.is_on.borrow();
        rounds.is_on.send_replace(!was_on);
        if was_on {
            println!("{}", rounds.finished.swap(0, Relaxed));
        }
    }
    Ok(())
}
