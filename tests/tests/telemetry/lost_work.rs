//! What a running scheduler logs and counts when the database goes back, and that it stays quiet
//! when records disappear for a good reason.

use std::{
    future::ready,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
    time::Duration,
};

use fence_runtime::{Fence, LeaseName, Stepped, Work, admin::Selector};
use fence_tests::{
    conformance,
    jobs::{Job, job},
    log,
    parked::HOUR,
    proxy::Proxy,
    servers::{postgres, sqlite},
    stepper::within,
};
use sqlx::Pool;

use crate::{
    paging::clock::{Now, Settable},
    scrape, warnings,
};

const START: i64 = 1_805_500_810;
const SET_BACK: &str = "the database has lost commits";
const MISSING: &str = "completion records are missing";

conformance! { on postgres, sqlite, mysql, mariadb:
    each_replica_reports_a_lost_item_and_changes_nothing,
    an_item_whose_last_attempt_is_lost_is_reported,
    a_completion_that_is_lost_before_any_check_is_reported,
    records_that_end_normally_raise_nothing,
}

struct Service<D: Settable> {
    db: D,
    now: Now,
    pool: Pool<D::Db>,
    fence: Fence<D::Db>,
    /// Of both the job and its lease. All tests share the log and the metrics.
    name: String,
    runs: Arc<AtomicUsize>,
}

impl<D: Settable> Service<D> {
    async fn new(db: D) -> Self {
        warnings();
        scrape();
        let now = Now::new(START.into());
        let pool = db.install(&now).await;
        db.sync(START).await;
        let builder = db.builder(pool.clone()).default_ttl(HOUR * 24).forget_done_after(HOUR);
        let fence = builder.build().await.unwrap();
        let name = log::lease("lost").replace(' ', "_") + "_payout";
        Self { db, now, pool, fence, name, runs: Arc::default() }
    }

    fn lease(&self) -> LeaseName {
        self.name.parse().unwrap()
    }

    /// It fails if its key begins with `bad`.
    fn job(&self, work: Work) -> Job<'static, D::Db, (), anyhow::Error> {
        let runs = self.runs.clone();
        let job = job(&self.name, move |ctx| {
            Box::pin(async move {
                runs.fetch_add(1, SeqCst);
                anyhow::ensure!(!ctx.work_key().is_some_and(|key| key.starts_with("bad")));
                Ok(())
            })
        });
        job.work(work.name(&self.name))
    }

    /// A scheduler whose items stay listed, after it has planned and run them.
    async fn replica(&self, items: &[Work]) -> Stepped<'_> {
        self.replica_on(&self.fence, items).await
    }

    async fn replica_on(&self, fence: &Fence<D::Db>, items: &[Work]) -> Stepped<'_> {
        let items = items.to_vec();
        let list = move || ready(anyhow::Ok(items.clone()));
        let mut replica = fence.scheduler().each(list, |work| self.job(work)).stepped();
        self.reload(&mut replica, 1).await;
        replica
    }

    /// Reloads once a minute.
    async fn reload(&self, replica: &mut Stepped<'_>, times: usize) {
        for _ in 0..times {
            self.step(replica, 60).await;
        }
    }

    async fn step(&self, replica: &mut Stepped<'_>, seconds: i64) {
        self.db.move_clock(&self.now, seconds).await;
        within("the replica works", replica.step()).await;
        self.fence.released().await;
    }

    async fn empty(&self, tables: &[&str]) {
        for table in tables {
            self.db.sql(format!("DELETE FROM fenced_job_{table}")).await;
        }
    }

    async fn rows(&self, table: &str) -> i64 {
        self.db.int(format!("SELECT count(*) FROM fenced_job_{table}")).await
    }

    fn logged(&self, level: &str, text: &str) -> usize {
        let parts = [&self.name, level, text];
        warnings().lines().filter(|line| parts.iter().all(|part| line.contains(part))).count()
    }

    /// The numbers of errors and of warnings about lost items.
    fn reports(&self) -> [usize; 2] {
        [self.logged("ERROR", SET_BACK), self.logged("WARN", MISSING)]
    }

    fn setbacks(&self) -> u64 {
        let series = format!("fence_token_setbacks_total{{job_name=\"{}\"}} ", self.name);
        scrape().lines().find_map(|line| line.strip_prefix(&series)).unwrap().parse().unwrap()
    }
}

async fn each_replica_reports_a_lost_item_and_changes_nothing<D: Settable>(db: D) {
    let service = Service::new(db).await;
    let items = [Work::once("a"), Work::once("b")];
    let mut runner = service.replica(&items).await;
    let mut observer = service.replica(&items).await;
    service.reload(&mut runner, 3).await;
    assert_eq!((service.reports(), service.setbacks()), ([0, 0], 0));

    service.empty(&["leases", "done"]).await;
    service.reload(&mut runner, 3).await;
    assert_eq!(service.reports(), [1, 0]);
    assert_eq!(service.logged("ERROR", "manual::incidents"), 1);
    assert_eq!(service.setbacks(), 6, "the page must last until the repair");
    service.reload(&mut observer, 2).await;
    assert_eq!(service.reports(), [2, 0]);
    assert_eq!(service.rows("leases").await + service.rows("work").await, 0);

    let setbacks = service.setbacks();
    service.fence.admin().create_with_floor(&service.lease(), 1000, HOUR, "why").await.unwrap();
    service.reload(&mut runner, 3).await;
    assert_eq!((service.reports(), service.setbacks()), ([2, 1], setbacks));
    assert_eq!(service.runs.load(SeqCst), 2);

    let _restarted = service.replica(&items).await;
    service.reload(&mut observer, 2).await;
    assert_eq!((service.runs.load(SeqCst), service.reports()), (4, [2, 1]));
}

async fn an_item_whose_last_attempt_is_lost_is_reported<D: Settable>(db: D) {
    let service = Service::new(db).await;
    let mut replica = service.replica(&[Work::once("bad").max_attempts(2)]).await;
    service.reload(&mut replica, 4).await;
    assert_eq!((service.runs.load(SeqCst), service.reports()), (2, [0, 0]));

    service.db.sql("UPDATE fenced_job_leases SET fence_token = fence_token - 1").await;
    service.reload(&mut replica, 1).await;
    assert_eq!((service.reports(), service.setbacks()), ([1, 0], 1));
}

async fn a_completion_that_is_lost_before_any_check_is_reported<D: Settable>(db: D) {
    let service = Service::new(db).await;
    let items = [Work::once("a")];
    let mut replicas = [service.replica(&items).await, service.replica(&items).await];
    service.empty(&["done"]).await;
    for replica in &mut replicas {
        service.reload(replica, 4).await;
    }
    assert_eq!((service.reports(), service.setbacks()), ([0, 2], 0));
    assert_eq!(service.runs.load(SeqCst), 1);
}

async fn records_that_end_normally_raise_nothing<D: Settable>(db: D) {
    let service = Service::new(db).await;
    let admin = service.fence.admin();
    let keys = ["pruned", "bad-dismissed", "bad-cancelled"];
    let items = keys.map(|key| Work::once(key).max_attempts(1));
    let mut old_release = service.replica(&items).await;
    service.reload(&mut old_release, 3).await;
    let work = |key| Selector::all().lease(&service.lease()).key_prefix(key);
    assert_eq!(admin.dismiss_selected(&work("bad-dismissed"), "why", |_| ()).await.unwrap(), 1);
    admin.cancel(&work("bad-cancelled"), HOUR, "why").await.unwrap();

    // The new release keeps records forever, but the stored one still expires.
    let fence = service.db.builder(service.pool.clone()).build().await.unwrap();
    let mut new_release = service.replica_on(&fence, &items).await;
    service.db.move_clock(&service.now, 30 * 86_400).await;
    service.fence.prune().await.unwrap();
    assert_eq!([service.rows("done").await, service.rows("work").await], [0, 1]);
    service.reload(&mut old_release, 3).await;
    service.reload(&mut new_release, 3).await;
    assert_eq!((service.reports(), service.setbacks()), ([0, 0], 0));
    assert_eq!(service.runs.load(SeqCst), 3);
}

#[cfg(feature = "servers")]
#[tokio::test]
async fn a_record_that_is_kept_until_infinity_is_read() {
    use fence_tests::servers::TestDb;

    let service = Service::new(postgres().await).await;
    let items = [Work::once("a")];
    service.replica(&items).await;
    service.db.sql("UPDATE fenced_job_done SET kept_until = 'infinity'").await;
    let mut replica = service.replica(&items).await;
    service.empty(&["done"]).await;
    service.reload(&mut replica, 2).await;
    assert_eq!((service.logged("ERROR", ""), service.reports()), (0, [0, 1]));
}

#[cfg(feature = "servers")]
#[tokio::test]
async fn only_items_that_stay_listed_cost_a_query() {
    let mut service = Service::new(postgres().await).await;
    let (proxy, builder) = Proxy::before_pool(&service.db, 4).await;
    service.fence = builder.default_ttl(HOUR * 24).build().await.unwrap();
    proxy.record();
    let reads = || proxy.recorded().concat().matches("EXECUTE fence_read_finished(").count();

    // Each list is outdated, and still has the item that the previous reload has run.
    let mut last = 0;
    let open = move || {
        last += 1;
        ready(anyhow::Ok([last - 1, last].map(|key| Work::once(key.to_string()))))
    };
    let mut replica = service.fence.scheduler().each(open, |work| service.job(work)).stepped();
    service.reload(&mut replica, 5).await;
    assert_eq!((service.runs.load(SeqCst), reads()), (6, 0));

    proxy.record();
    let mut replica = service.replica(&[Work::once("1")]).await;
    for _ in 0..11 {
        service.step(&mut replica, 1).await;
    }
    assert_eq!(reads(), 2, "one check in five seconds");
}

#[tokio::test]
async fn a_continuous_job_on_emptied_tables_logs_every_ten_seconds() {
    let service = Service::new(sqlite().await).await;
    let second = Duration::from_secs(1);
    let relay = || service.job(Work::unnamed().backoff(second, second));
    let mut replica = service.fence.scheduler().continuous(relay).stepped();
    service.reload(&mut replica, 3).await;
    service.empty(&["leases", "schedules", "names", "work"]).await;
    for _ in 0..25 {
        service.step(&mut replica, 1).await;
    }
    assert_eq!(service.logged("ERROR", "has seen token"), 3);

    // Only the log is limited, so the job starts as soon as it can.
    let runs = service.runs.load(SeqCst);
    service.fence.admin().create_with_floor(&service.lease(), 1000, HOUR, "why").await.unwrap();
    service.step(&mut replica, 1).await;
    assert_eq!(service.runs.load(SeqCst), runs + 1);
}
