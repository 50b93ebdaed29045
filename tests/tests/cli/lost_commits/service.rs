//! A service that pays out through a mock bank, and closes a month. The test stops it halfway.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::{Duration, SystemTime},
};

use fence_runtime::{Fence, FencedTx, Work};
use fence_tests::{
    app::{eventually, on},
    jobs::{Job, job},
    log,
    owner::Named,
    parked::HOUR,
    servers::TestDb,
    stepper::Done,
};
use jiff::{Timestamp, tz::TimeZone};
use sqlx::Pool;
use tokio::sync::watch;

const DAY: Duration = Duration::from_hours(24);
const SOON: Duration = Duration::from_millis(500);

// The IDs of the payouts say where each is at the halfway point.
const PAID: i64 = 1;
const DEBITED: i64 = 2;
const AT_THE_BANK: i64 = 3;
const NOT_STARTED: i64 = 4;
const NOT_INSERTED: i64 = 5;
const PAYOUTS: [i64; 5] = [PAID, DEBITED, AT_THE_BANK, NOT_STARTED, NOT_INSERTED];

/// What exists outside the database, and so does not go back with it.
struct World {
    /// Makes the lease names unique, because all tests share one log.
    prefix: String,
    started_at: SystemTime,
    /// The bank's transfers: a payout for each idempotency key.
    bank: Mutex<BTreeMap<String, i64>>,
    is_past_halfway: watch::Sender<bool>,
}

impl World {
    async fn stop_halfway(&self) {
        self.is_past_halfway.subscribe().wait_for(|it| *it).await.unwrap();
    }

    fn lease(&self, payout: i64) -> String {
        format!("{}:{payout}", self.prefix)
    }

    fn transfers(&self) -> Vec<i64> {
        let mut payouts = Vec::from_iter(self.bank.lock().unwrap().values().copied());
        payouts.sort_unstable();
        payouts
    }
}

/// The ledger has no unique key, so a repeated write would show.
async fn book<D: TestDb>(tx: &mut FencedTx<'_, D::Db, Named>, entry: &str) -> anyhow::Result<()> {
    let insert = format!("INSERT INTO ledger VALUES ('{entry}', {})", tx.fence_token().get());
    on::<D>(tx.executor(), insert).await?;
    Ok(())
}

fn pay_out<D: TestDb>(world: Arc<World>, id: i64) -> Job<'static, D::Db, (), anyhow::Error> {
    let job = job(world.lease(id), move |ctx| {
        Box::pin(async move {
            ctx.step("debit", async |tx| book::<D>(tx, &format!("debit {id}")).await).await?;
            if id == DEBITED {
                world.stop_halfway().await;
            }
            ctx.effect("transfer", async |key| {
                world.bank.lock().unwrap().insert(key.to_owned(), id);
                if id == AT_THE_BANK {
                    world.stop_halfway().await;
                }
                anyhow::Ok(())
            })
            .await?;
            ctx.complete(async |tx| book::<D>(tx, &format!("paid {id}")).await).await
        })
    });
    job.work(Work::once("pay").name("pay").backoff(SOON, SOON))
}

/// Its only period ended about two weeks ago. It has one attempt, which a restore uses up.
fn close_month<D: TestDb>(world: Arc<World>) -> Job<'static, D::Db, (), anyhow::Error> {
    let due =
        Timestamp::try_from(world.started_at - DAY * 12).unwrap().to_zoned_datetime(TimeZone::UTC);
    let monthly = Work::cron(format!("0 0 {} * *", due.day().min(28)), "UTC");
    let work = monthly.starts(world.started_at - DAY * 20).required(true).max_attempts(1);
    let job = job("books", move |ctx| {
        Box::pin(async move {
            world.stop_halfway().await;
            ctx.complete(async |tx| book::<D>(tx, "month").await).await
        })
    });
    job.work(work.name("close").backoff(SOON, SOON))
}

/// Paid ones stay listed, as they do if the database goes back before the next reload.
async fn payouts<D: TestDb>(pool: Pool<D::Db>, world: Arc<World>) -> anyhow::Result<Vec<i64>> {
    let rows = D::run(&mut *pool.acquire().await?, "SELECT id FROM payouts").await?;
    let mut ids = Vec::from_iter(texts(rows).iter().map(|id| id.parse().unwrap()));
    ids.retain(|id| *id != NOT_STARTED || *world.is_past_halfway.borrow());
    Ok(ids)
}

fn texts(rows: Done) -> Vec<String> {
    rows.values.into_iter().flatten().flatten().collect()
}

pub(super) struct Service<D: TestDb> {
    pool: Pool<D::Db>,
    world: Arc<World>,
    replicas: Vec<Fence<D::Db>>,
}

impl<D: TestDb> Service<D> {
    /// Returns when two payouts and the month are in the middle of their runs.
    pub(super) async fn halfway(pool: Pool<D::Db>) -> Self {
        let world = World {
            prefix: log::lease("payout"),
            started_at: SystemTime::now(),
            bank: Mutex::default(),
            is_past_halfway: watch::Sender::new(false),
        };
        let mut service = Self { pool, world: world.into(), replicas: Vec::new() };
        service.sql("CREATE TABLE payouts (id bigint)").await;
        service.sql("CREATE TABLE ledger (entry varchar(20), token bigint)").await;
        for id in [PAID, DEBITED, AT_THE_BANK, NOT_STARTED] {
            service.insert_payout(id).await;
        }
        // A second replica could still be waiting for a lease at the failover. It would then repeat
        // that work by itself, and the test would not depend on the manual's steps.
        service.add_replica().await;
        let is_halfway = async || {
            service.world.is_past_halfway.receiver_count() == 3 && service.ledger().await.len() == 4
        };
        eventually("the jobs are halfway", is_halfway).await;
        service
    }

    pub(super) async fn finish(&self) {
        self.world.is_past_halfway.send_replace(true);
        self.insert_payout(NOT_INSERTED).await;
        eventually("everything is booked", async || self.ledger().await == whole_ledger()).await;
        self.replicas[0].released().await;
    }

    async fn add_replica(&mut self) {
        let builder = fence_tests::builder(self.pool.clone()).default_ttl(HOUR).history(DAY);
        let fence = builder.migrate().build().await.unwrap();
        let pool = self.pool.clone();
        let [listed, paid, closed] = [(); 3].map(|()| self.world.clone());
        let list = move || payouts::<D>(pool.clone(), listed.clone());
        let scheduler = fence.scheduler().concurrency(8).poll_interval(SOON).reload_interval(SOON);
        let scheduler = scheduler.each(list, move |id| pay_out::<D>(paid.clone(), id));
        scheduler.job(move || close_month::<D>(closed.clone())).spawn();
        self.replicas.push(fence);
    }

    pub(super) async fn start(&mut self) {
        while self.replicas.len() < 2 {
            self.add_replica().await;
        }
    }

    pub(super) async fn stop(&mut self) {
        for replica in self.replicas.drain(..) {
            replica.shutdown(HOUR).await;
        }
    }

    pub(super) fn is_stopped(&self) -> bool {
        self.replicas.is_empty()
    }

    pub(super) async fn restart_one_at_a_time(&mut self) {
        for old in std::mem::take(&mut self.replicas) {
            self.add_replica().await;
            old.shutdown(HOUR).await;
        }
        self.start().await;
    }

    pub(super) async fn insert_payouts_that_only_the_bank_knows(&self) {
        let stored = payouts::<D>(self.pool.clone(), self.world.clone()).await.unwrap();
        for id in self.world.transfers().into_iter().filter(|id| !stored.contains(id)) {
            self.insert_payout(id).await;
        }
    }

    /// Waits until the payouts and the month are each done or unfinished.
    pub(super) async fn catch_up(&self) {
        let ended = "SELECT (SELECT count(*) FROM fenced_job_done)
                        + (SELECT count(*) FROM fenced_job_work WHERE state = 'unfinished')";
        eventually("the replicas have caught up", async || self.sql(ended).await.int() == 6).await;
    }

    pub(super) fn log_of_payouts(&self) -> Vec<log::Line> {
        PAYOUTS.iter().flat_map(|id| log::about(&self.world.lease(*id))).collect()
    }

    pub(super) async fn assert_is_halfway(&self) {
        assert_eq!(self.ledger().await, ["debit 1", "debit 2", "debit 3", "paid 1"]);
    }

    pub(super) async fn assert_is_repaired(&mut self) {
        self.stop().await;
        assert_eq!(self.ledger().await, whole_ledger());
        assert_eq!(self.world.transfers(), PAYOUTS);
        let raised = self.sql("SELECT entry FROM ledger WHERE token > 1e12 ORDER BY entry").await;
        assert_eq!(texts(raised), ["month", "paid 2", "paid 3"]);
    }

    async fn insert_payout(&self, id: i64) {
        self.sql(&format!("INSERT INTO payouts VALUES ({id})")).await;
    }

    async fn ledger(&self) -> Vec<String> {
        texts(self.sql("SELECT entry FROM ledger ORDER BY entry").await)
    }

    async fn sql(&self, sql: &str) -> Done {
        D::run(&mut self.pool.acquire().await.unwrap(), sql).await.unwrap()
    }
}

fn whole_ledger() -> Vec<String> {
    let each = |entry: &str| PAYOUTS.map(|id| format!("{entry} {id}"));
    [&each("debit")[..], &["month".to_owned()], &each("paid")].concat()
}
