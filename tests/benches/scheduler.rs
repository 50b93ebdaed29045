//! What the scheduler costs with several replicas, a pause or a delay, and how fast it retries.
//! `side_by_side` measures a burst of jobs that are due together, and an idle scheduler.
//!
//! `cargo bench -p fence-tests --features servers --bench scheduler [-- PART…]`, with the parts
//! `replicas`, `retry`, `paused` and `delay`.

mod runner;

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use fence_runtime::{Error, Fence, Work, admin::Selector};
use fence_tests::{
    jobs::{job, token_of},
    parked::HOUR,
    proxy::Proxy,
    servers::{MySqlDb, PostgresDb, TestDb},
};
use futures_util::future::join_all;
use runner::statements::{Statements, TABLES, tuned};
use sqlx::{Database, Executor, Pool};
use tokio::{sync::mpsc, time::sleep};

const JOBS: usize = 10_000;
const AT_ONCE: usize = 8;
const ROUNDS: usize = 3;

fn main() {
    runner::main(async {
        let parts: Vec<String> = std::env::args().skip(1).filter(|it| it != "--bench").collect();
        let wanted = |part: &str| parts.is_empty() || parts.iter().any(|it| it == part);
        if wanted("replicas") {
            replicas().await;
        }
        if wanted("retry") {
            retry(PostgresDb::open().await).await;
            retry(MySqlDb::open().await).await;
        }
        if wanted("paused") {
            paused().await;
        }
        if wanted("delay") {
            for _ in 0..ROUNDS {
                delayed(Duration::ZERO).await;
                delayed(Duration::from_secs(45)).await;
            }
        }
    });
}

async fn fence<DB: Statements>(pool: &Pool<DB>) -> Fence<DB> {
    // On SQLite, each further connection must reload its page cache after another one's write.
    let connections = if DB::NAME == "SQLite" { 1 } else { AT_ONCE };
    fence_tests::builder(pool.clone())
        .fenced_connections(connections)
        .migrate()
        .build()
        .await
        .unwrap()
}

async fn paused() {
    let db = PostgresDb::open().await;
    let (proxy, through) = Proxy::before(&db, "bench").await;
    let fence = fence::<sqlx::Postgres>(&tuned(through)).await;
    fence.admin().pause_unknown_job("bill", "benchmark").await.unwrap();
    let work = Work::every(HOUR, Duration::ZERO).name("bill");
    let tenant = move |n: usize| token_of(format!("tenant:{n}")).work(work.clone());
    tokio::spawn(fence.scheduler().each(|| tenants(JOBS), tenant).run());
    await_rows(&db, "fenced_job_schedules").await;
    let rate = statement_rate(&proxy).await;
    println!("a paused job with {JOBS} due tenants: {rate:.1} statements/s");
    fence.shutdown(HOUR).await;
}

/// Follows one period of each tenant, from its end until the scheduler is idle again.
async fn delayed(delay: Duration) {
    let db = PostgresDb::open().await;
    tables(&db).await;
    let (proxy, through) = Proxy::before(&db, "bench").await;
    let fence = fence::<sqlx::Postgres>(&tuned(through)).await;
    // Leaves time to register the jobs.
    let due = UNIX_EPOCH.elapsed().unwrap().as_secs() + 20;
    let period_end = UNIX_EPOCH + Duration::from_secs(due);
    let tenant = move |n: usize| {
        job(format!("tenant:{n}"), move |ctx| {
            Box::pin(ctx.complete(async move |tx| tx.terminal(sqlx::Postgres::update(n)).await))
        })
        .work(daily_at(due).delay(delay))
    };
    tokio::spawn(fence.scheduler().concurrency(AT_ONCE).each(|| tenants(JOBS), tenant).run());
    await_rows(&db, "fenced_job_schedules").await;
    assert!(SystemTime::now() < period_end, "the registration was too slow");
    let sent = proxy.statements();

    print!("{JOBS} tenants with a delay of {delay:?}: ");
    if !delay.is_zero() {
        await_rows(&db, "fenced_job_work").await;
        let stored = period_end.elapsed().unwrap();
        let rate = statement_rate(&proxy).await;
        print!("stored in {stored:.1?}, {rate:.1} statements/s while they wait, ");
    }
    await_rows(&db, "fenced_job_done").await;
    let took = (period_end + delay).elapsed().unwrap();
    let each = (proxy.statements() - sent) as f64 / JOBS as f64;
    let rate = statement_rate(&proxy).await;
    println!("ran in {took:.1?}, {each:.1} statements each, {rate:.1} statements/s afterwards");
    fence.shutdown(HOUR).await;
}

/// Waits until the table has a row for each tenant.
async fn await_rows(db: &PostgresDb, table: &str) {
    let deadline = Instant::now() + Duration::from_mins(5);
    while db.int(format!("SELECT count(*) FROM {table}")).await < JOBS as i64 {
        assert!(Instant::now() < deadline, "{table} lacks rows");
        sleep(Duration::from_millis(100)).await;
    }
}

async fn statement_rate(proxy: &Proxy) -> f64 {
    sleep(Duration::from_secs(1)).await;
    let sent = proxy.statements();
    sleep(Duration::from_secs(20)).await;
    (proxy.statements() - sent) as f64 / 20.0
}

/// `due` is the first occurrence, in seconds since 1970.
fn daily_at(due: u64) -> Work {
    let cron = format!("{} {} {} * * *", due % 60, due / 60 % 60, due / 3600 % 24);
    Work::cron(cron, "UTC").name(due.to_string())
}

/// Retries four missed periods of each tenant, beside a job that is due every second.
async fn retry<D: TestDb<Db: Statements>>(db: D)
where
    for<'c> &'c mut <D::Db as Database>::Connection: Executor<'c, Database = D::Db>,
{
    tables(&db).await;
    let (pool, year) = (tuned(db.options("bench")), HOUR * 24 * 365);
    for round in 0..ROUNDS {
        let (base, fence) = (burst::<D::Db>(&pool, JOBS, 1).await, fence::<D::Db>(&pool).await);
        let ((finished, mut ends), (started, mut delays)) =
            (mpsc::unbounded_channel(), mpsc::unbounded_channel());
        let work = Work::every(year, Duration::ZERO).name(format!("bill {round}")).required(true);
        let work = work.starts(SystemTime::now() - 5 * year);
        let tenant = move |n: usize| {
            let finished = finished.clone();
            job(format!("retried:{round}:{n}"), move |ctx| {
                Box::pin(async move {
                    ctx.complete(async |tx| tx.terminal(<D::Db>::update(n)).await).await?;
                    Ok::<_, Error>(finished.send(()))
                })
            })
            .work(work.clone())
        };
        let other = move || {
            let started = started.clone();
            job("other", move |ctx| {
                _ = started.send(ctx.period().unwrap().at().elapsed().unwrap_or_default());
                Box::pin(async { Ok::<_, Error>(()) })
            })
            .work(Work::cron("* * * * * *", "UTC"))
        };
        let scheduler = fence.scheduler().concurrency(AT_ONCE).job(other);
        tokio::spawn(scheduler.each(|| tenants(JOBS / 4), tenant).run());
        for _ in 0..JOBS / 4 {
            ends.recv().await;
        }
        while delays.try_recv().is_ok() {}
        let (begin, selector) = (Instant::now(), Selector::all().job(format!("bill {round}")));
        let retried = fence.admin().retry(&selector, "benchmark", |_| ()).await.unwrap();
        assert_eq!(retried.requested, JOBS as u64);
        let stored = begin.elapsed();
        for _ in 0..JOBS {
            ends.recv().await;
        }
        let (took, latest) = (begin.elapsed(), std::iter::from_fn(|| delays.try_recv().ok()).max());
        println!(
            "{}: retry {:.2} × the burst, {:.0} periods/s, stored in {stored:.1?}; the other job \
             was up to {latest:.0?} late",
            db.product(),
            base.div_duration_f64(took),
            JOBS as f64 / took.as_secs_f64()
        );
        fence.shutdown(HOUR).await;
    }
}

async fn tenants(count: usize) -> Result<std::ops::Range<usize>, Error> {
    Ok(0..count)
}

async fn replicas() {
    for replicas in [1, 3] {
        let db = PostgresDb::open().await;
        tables(&db).await;
        let (proxy, through) = Proxy::before(&db, "bench").await;
        burst::<sqlx::Postgres>(&tuned(through), JOBS, replicas).await;
        let each = proxy.statements() as f64 / JOBS as f64;
        println!("{replicas} replicas: {each:.1} statements for each job");
    }
}

async fn tables(db: &impl TestDb) {
    let rows: Vec<String> = (8..JOBS).map(|n| format!("({n}, 0)")).collect();
    db.sql(TABLES).await;
    db.sql(format!("INSERT INTO runs VALUES {}", rows.join(","))).await;
    db.sql("INSERT INTO shedlock SELECT id, 0, 0, '' FROM runs WHERE id >= 8").await;
}

/// The time from the moment at which all jobs are due until the last has committed.
async fn burst<DB: Statements>(pool: &Pool<DB>, jobs: usize, replicas: usize) -> Duration {
    let fences = join_all((0..replicas).map(|_| fence(pool))).await;
    // Leaves time to register the jobs.
    let per_second = if DB::NAME == "MySQL" { 700 } else { 1500 };
    let due = UNIX_EPOCH.elapsed().unwrap().as_secs() + 2 + (jobs * replicas / per_second) as u64;
    let work = daily_at(due);
    let (finished, mut ends) = mpsc::unbounded_channel();
    let tenant = move |n: usize| {
        let finished = finished.clone();
        job(format!("tenant:{n}"), move |ctx| {
            Box::pin(async move {
                ctx.complete(async |tx| tx.terminal(DB::update(n)).await).await?;
                Ok::<_, Error>(finished.send(SystemTime::now()))
            })
        })
        .work(work.clone())
    };
    for fence in &fences {
        let scheduler = fence.scheduler().concurrency(AT_ONCE);
        tokio::spawn(scheduler.each(move || tenants(jobs), tenant.clone()).run());
    }
    let mut times = Vec::new();
    while times.len() < jobs {
        sleep(Duration::from_millis(100)).await;
        fence_tests::stepper::within("all jobs run", ends.recv_many(&mut times, jobs)).await;
    }
    join_all(fences.iter().map(|fence| fence.shutdown(HOUR))).await;
    times[jobs - 1].duration_since(UNIX_EPOCH + Duration::from_secs(due)).unwrap()
}
