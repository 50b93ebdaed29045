//! The round trips of scheduled runs and bulk actions. SQLite has none, so its commits are counted.

use std::time::{SystemTime, UNIX_EPOCH};

use fence_runtime::admin::{Selector, UnfinishedQuery};
use fence_tests::{
    conformance,
    jobs::token_of,
    proxy::{Proxy, Route},
    servers::{ConnectOptionsOf, InnoDb, PostgresDb, SqliteDb},
};
use futures_util::FutureExt;
use sqlx::pool::PoolOptions;

use super::*;

conformance! { on postgres, sqlite, mysql, mariadb:
    a_run_on_time_adds_one_read,
    a_renamed_job_costs_no_more,
    unfinished_work_costs_no_more,
    bulk_actions_work_in_batches,
    idle_work_is_cancelled_in_batches,
}

mod plans {
    use super::*;

    conformance! { on postgres, pgbouncer, mysql, mariadb:
        a_standby_sends_only_its_polls,
        the_end_of_a_retry_does_not_plan_its_job,
    }
}

mod combined_read {
    use super::*;

    conformance! { on postgres, pgbouncer: a_batch_of_schedules_is_read_by_one_statement }
}

struct Meter(Box<dyn Fn() -> u64 + Send + Sync>);

impl Meter {
    async fn count<T>(&self, action: impl Future<Output = T>) -> (T, u64) {
        let before = self.0();
        (action.await, self.0() - before)
    }
}

trait Metered: TestDb {
    /// What reading a job's rows adds to the count.
    const READ: u64 = 1;

    async fn metered(&self) -> (Fence<Self::Db>, Meter);
}

async fn behind_proxy<D: TestDb>(db: &D) -> (Fence<D::Db>, Meter)
where
    ConnectOptionsOf<D::Db>: Route,
{
    let (proxy, through) = Proxy::before(db, "a").await;
    let builder = db.builder(PoolOptions::new().connect_lazy_with(through)).default_ttl(HOUR);
    (builder.build().await.unwrap(), Meter(Box::new(move || proxy.round_trips())))
}

impl Metered for PostgresDb {
    async fn metered(&self) -> (Fence<Self::Db>, Meter) {
        behind_proxy(self).await
    }
}

impl Metered for InnoDb {
    async fn metered(&self) -> (Fence<Self::Db>, Meter) {
        behind_proxy(self).await
    }
}

impl Metered for SqliteDb {
    const READ: u64 = 0;

    async fn metered(&self) -> (Fence<Self::Db>, Meter) {
        // While a read is open, the write-ahead log only grows.
        let fence = self.builder(self.pool().clone()).default_ttl(HOUR).build().await.unwrap();
        let mut reader = self.connect("reader").await;
        Self::run(&mut reader, "BEGIN; SELECT * FROM fenced_job_leases").await.unwrap();
        // This restarts the log if all of it had been checkpointed.
        fence.run(token_of("plain")).await.unwrap();
        let path = format!("{}-wal", self.options("reader").get_filename().display());
        let commits = move || {
            let (_reader, log) = (&reader, std::fs::read(&path).unwrap());
            let page = u32::from_be_bytes(log[8..12].try_into().unwrap()) as usize;
            // A commit's last frame has the size of the database, and the log's current salt.
            let is_commit = |frame: &&[u8]| frame[4..8] != [0; 4] && frame[8..16] == log[16..24];
            log[32..].chunks_exact(24 + page).filter(is_commit).count() as u64
        };
        (fence, Meter(Box::new(commits)))
    }
}

fn every_second() -> Work {
    Work::cron("* * * * * *", "UTC").name("bill")
}

async fn next_second() {
    let elapsed = UNIX_EPOCH.elapsed().unwrap().subsec_millis();
    tokio::time::sleep(Duration::from_millis(1010 - u64::from(elapsed))).await;
}

fn completing<D: TestDb>(lease: &str, work: Work) -> TestJob<D> {
    job(lease, |ctx| Box::pin(ctx.complete(async |_| Ok(())))).work(work)
}

/// A plain job takes an acquire and its transaction. A scheduled one may add one read.
async fn assert_adds_one_read<D: Metered>(db: &D, work: Work) {
    let (fence, meter) = db.metered().await;
    let run = async |lease, work| {
        let run = async {
            let result = fence.run(completing::<D>(lease, work)).await;
            fence.released().await;
            // sqlx pings the job's connection in the background.
            tokio::time::sleep(POLL).await;
            result
        };
        let (result, cost) = meter.count(run).await;
        assert!(result.as_ref().map_or_else(|it| it.is_skipped(), |()| true), "{result:?}");
        result.map_or(u64::MAX, |()| cost)
    };
    // Connecting, pruning, the ping after a stall and a missed second add to some runs.
    eventually("a run on time adds one read", async || {
        next_second().await;
        let mut plain = u64::MAX;
        for _ in 0..5 {
            plain = plain.min(run("plain", Work::unnamed()).await);
        }
        let scheduled = run(LEASE, work.clone()).await;
        println!("plain: {plain}, scheduled: {scheduled}");
        assert!(plain >= 2, "the meter misses the acquire or the commit");
        scheduled <= plain + D::READ
    })
    .await;
}

async fn a_run_on_time_adds_one_read<D: Metered>(db: D) {
    assert_adds_one_read(&db, every_second()).await;
}

async fn a_renamed_job_costs_no_more<D: Metered>(db: D) {
    let old = db.fence().await;
    eventually("the old name has run", async || {
        old.run(completing::<D>(LEASE, every_second())).await.is_ok()
    })
    .await;
    assert_adds_one_read(&db, every_second().name("charge").renamed_from("bill")).await;
    let names = "SELECT job, schedule_id FROM fenced_job_names ORDER BY job";
    assert_eq!(rows(&db, names).await, ["bill 1", "charge 1"]);
}

async fn unfinished_work_costs_no_more<D: Metered>(db: D) {
    let (fence, work) = (db.fence().await, every_second().required(true).max_attempts(1));
    // A range of missed periods, and one that is given up.
    let work = work.starts(SystemTime::now() - HOUR);
    fence.run(failing::<D>(LEASE, work.clone())).await.unwrap_err().into_job().unwrap();
    assert_adds_one_read(&db, work).await;
    let listed = fence.admin().unfinished(&UnfinishedQuery::new()).await.unwrap();
    assert!(listed.work.len() >= 2 && listed.total >= 3599, "{listed:?}");
}

async fn bulk_actions_work_in_batches<D: Metered>(db: D) {
    const LEASES: u64 = 400;
    let service = db.fence().await;
    // Each tenant misses one period, and runs the next.
    let work = yearly().name("bill").required(true).starts(SystemTime::now() - 2 * YEAR);
    let tenant = |n| token_of(format!("tenant:{n}")).work(work.clone());
    let mut replica = service.scheduler().each(async || anyhow::Ok(0..LEASES), tenant).stepped();
    while db.int("SELECT count(*) FROM fenced_job_done").await < LEASES as i64 {
        replica.step().await;
    }
    drop(replica);
    service.released().await;
    let (fence, meter) = db.metered().await;
    // PostgreSQL 12 needs a round trip of its own for the timeout of each read.
    let version = "SELECT current_setting('server_version_num')::bigint / 10000";
    let per_batch = if D::NAME == "postgres" && db.int(version).await == 12 { 15 } else { 10 };
    let (admin, all) = (fence.admin(), Selector::all().job("bill"));
    let retry = async { admin.retry(&all, "why", |_| ()).await.map(|it| it.requested) };
    for (action, (count, cost)) in [
        ("retry", meter.count(retry).await),
        ("retire", meter.count(admin.retire_selected(&all, "why", |_| ())).await),
        ("dismiss", meter.count(admin.dismiss_selected(&all, "why", |_| ())).await),
    ] {
        println!("{action}: {cost}");
        assert_eq!(count.unwrap(), LEASES, "{action}");
        // A batch has 100 leases. The rest is for connecting and for checking the selector.
        assert!((1..=LEASES / 100 * per_batch + 20).contains(&cost), "{action}: {cost}");
    }
}

async fn idle_work_is_cancelled_in_batches<D: Metered>(db: D) {
    const LEASES: u64 = 200;
    let service = db.fence().await;
    let payout = |n| failing::<D>(&format!("payout:{n}"), Work::once("k").name("pay"));
    service.scheduler().each(async || anyhow::Ok(0..LEASES), payout).run_due().await.unwrap();
    service.released().await;
    let tokens =
        "SELECT count(*) FROM fenced_job_leases WHERE outcome LIKE 'failed%' AND owner_token <> ''";
    assert_eq!(db.int(tokens).await, LEASES as i64);

    let (fence, meter) = db.metered().await;
    let (admin, all) = (fence.admin(), Selector::all().job("pay"));
    let (cancelled, cost) = meter.count(admin.cancel(&all, HOUR, "why")).await;
    assert_eq!(cancelled.unwrap().len() as u64, LEASES);
    assert_eq!(db.int(tokens).await, 0, "each token is raised");
    assert!((1..=LEASES / 4).contains(&cost), "{cost}");
}

async fn a_standby_sends_only_its_polls<D: TestDb>(db: D)
where
    ConnectOptionsOf<D::Db>: Route,
{
    let serve = |fence: &Fence<D::Db>| {
        let add = |all: Scheduler<'static, D::Db>, n| {
            all.continuous(move || -> TestJob<D> {
                job(format!("consumer:{n}"), |ctx| Box::pin(ctx.stopping().map(Ok)))
            })
        };
        tokio::spawn((0..10).fold(scheduler(fence), add).run())
    };
    let holders = "SELECT holder, count(*) FROM fenced_job_leases GROUP BY holder";
    let active = replica(&db, "active").await;
    serve(&active);
    await_rows(&db, holders, &["active 10"]).await;

    let (proxy, builder) = Proxy::before_pool(&db, 2).await;
    let standby = builder.holder("standby").default_ttl(HOUR).build().await.unwrap();
    serve(&standby);
    // The first polls come with the plans that find the leases held.
    for _ in 0..2 {
        proxy.record();
        eventually("it polls", async || proxy.count_recorded("fence_poll") >= 20).await;
    }
    assert_eq!(proxy.count_recorded("fence_read_schedule"), 0);

    active.shutdown(HOUR).await;
    await_rows(&db, holders, &["standby 10"]).await;
    standby.shutdown(HOUR).await;
}

/// Each plan of the job would read the rows of all other retries.
async fn the_end_of_a_retry_does_not_plan_its_job<D: TestDb>(db: D)
where
    ConnectOptionsOf<D::Db>: Route,
{
    const MISSED: u32 = 50;
    let (proxy, builder) = Proxy::before_pool(&db, 2).await;
    let fence = builder.default_ttl(HOUR).build().await.unwrap();
    let work = yearly().required(true).starts(SystemTime::now() - YEAR * (MISSED + 1));
    let run_due = || fence.scheduler().job(|| completing::<D>(LEASE, work.clone())).run_due();
    run_due().await.unwrap();
    fence.admin().retry(&Selector::all(), "why", |_| ()).await.unwrap();
    proxy.record();
    assert_eq!(run_due().await.unwrap().succeeded, u64::from(MISSED));
    let plans = proxy.count_recorded("fence_read_schedule");
    assert!((1..10).contains(&plans), "{plans}");
}

/// Each job must get its own rows, also beside `once` work and with any characters in its names.
async fn a_batch_of_schedules_is_read_by_one_statement<D: TestDb>(db: D)
where
    ConnectOptionsOf<D::Db>: Route,
{
    let (proxy, builder) = Proxy::before_pool(&db, 4).await;
    let fence = builder.default_ttl(HOUR).build().await.unwrap();
    let tenant = |n: u8| {
        let work = if n.is_multiple_of(3) { Work::once("key") } else { yearly() };
        completing::<D>(&format!("ten'ant:{n}; é"), work.name(format!("job:{}", n % 2)))
    };
    let run_due = async |tenants: u8| {
        let scheduler = fence.scheduler().each(async || anyhow::Ok(0..tenants), tenant);
        scheduler.run_due().await.unwrap().succeeded
    };
    assert_eq!(run_due(5).await, 5);
    assert_eq!(run_due(12).await, 7);
    proxy.record();
    assert_eq!(run_due(12).await, 0);
    let sent = proxy.recorded().concat();
    assert!(sent.contains("fence_read_schedules"), "{sent}");
    assert!(!sent.replace("fence_read_schedules", "").contains("fence_read_schedule"), "{sent}");
}
