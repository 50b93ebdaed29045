//! The service under test: a payout of four steps, and the schedulers that run a stream of them.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use anyhow::Result;
use fence_runtime::{Fence, FenceCtx, FencedTx, Work};
use fence_tests::{
    jobs::{Job, job},
    owner::Named,
    servers::TestDb,
};
use sqlx::AssertSqlSafe;

use crate::{
    cluster::Cluster,
    ledger::{Entry, LAST_STEP},
    stall::{Point, Stalls},
};

const TTL: Duration = Duration::from_secs(10);
const BACKOFF: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// More than both schedulers have slots, so that each gets work.
const OPEN_PAYOUTS: usize = 12;

#[derive(Clone, Copy, PartialEq)]
pub enum Writes {
    Fenced,
    /// The control: the job holds the same lease, but writes on plain connections.
    Unfenced,
}

/// What the test knows about the payouts. It is kept in memory, where a failover cannot change it.
#[derive(Default)]
pub struct Orders {
    /// The payouts `0..count` have been ordered.
    pub count: i64,
    /// The schedulers' list.
    pub open: BTreeSet<i64>,
    /// The list is no longer refilled.
    pub is_closed: bool,
    /// The writes that were reported to a job as committed.
    pub acknowledged: BTreeSet<Entry>,
    /// The highest payout that each replica has finished.
    pub newest_finished: BTreeMap<usize, i64>,
}

impl Orders {
    pub fn next_payout(&mut self) -> i64 {
        self.count += 1;
        self.count - 1
    }
}

pub struct Payouts<D> {
    pub cluster: Cluster<D>,
    pub stalls: Stalls,
    writes: Writes,
    orders: Mutex<Orders>,
}

impl<D: TestDb> Payouts<D> {
    pub fn new(cluster: Cluster<D>, writes: Writes) -> Arc<Self> {
        Arc::new(Self { cluster, stalls: Stalls::default(), writes, orders: Mutex::default() })
    }

    pub fn orders(&self) -> MutexGuard<'_, Orders> {
        self.orders.lock().unwrap()
    }

    pub fn spawn_scheduler(self: &Arc<Self>, replica: usize, fence: &Fence<D::Db>) {
        let this = self.clone();
        let list = move || this.clone().refill_list();
        let this = self.clone();
        let scheduler = fence.scheduler().each(list, move |payout| this.job(replica, payout));
        scheduler.poll_interval(POLL_INTERVAL).reload_interval(POLL_INTERVAL).spawn();
    }

    /// Replaces the finished payouts with new ones.
    async fn refill_list(self: Arc<Self>) -> Result<BTreeSet<i64>> {
        let finished = format!("SELECT payout FROM entries WHERE step = {LAST_STEP}");
        let finished = self.cluster.sql(&finished).await?;
        let mut orders = self.orders();
        for row in finished {
            orders.open.remove(&row[0]);
        }
        while !orders.is_closed && orders.open.len() < OPEN_PAYOUTS {
            let payout = orders.next_payout();
            orders.open.insert(payout);
        }
        Ok(orders.open.clone())
    }

    pub fn job(
        self: &Arc<Self>,
        replica: usize,
        payout: i64,
    ) -> Job<'static, D::Db, (), anyhow::Error> {
        let this = self.clone();
        let job =
            job(format!("payout:{payout}"), move |ctx| Box::pin(this.pay(ctx, replica, payout)));
        job.ttl(TTL).work(Work::once("pay").backoff(BACKOFF, BACKOFF))
    }

    async fn pay(
        self: Arc<Self>,
        ctx: &FenceCtx<D::Db, Named>,
        replica: usize,
        payout: i64,
    ) -> Result<()> {
        for step in 0..=LAST_STEP {
            let entry = Entry { payout, step, token: ctx.fence_token().get() };
            // If an earlier attempt has committed the step, this is that attempt's token.
            let token = match self.writes {
                Writes::Fenced => self.fenced_step(ctx, entry).await?,
                Writes::Unfenced => self.unfenced_step(entry).await?,
            };
            self.orders().acknowledged.insert(Entry { token, ..entry });
        }
        let mut orders = self.orders();
        let newest = orders.newest_finished.entry(replica).or_default();
        *newest = payout.max(*newest);
        Ok(())
    }

    async fn fenced_step(&self, ctx: &FenceCtx<D::Db, Named>, entry: Entry) -> Result<i64> {
        self.stalls.pass(entry, Point::BeforeStep).await;
        if entry.step == LAST_STEP {
            ctx.complete(async |tx| self.write(tx, entry).await).await
        } else {
            let name = format!("step:{}", entry.step);
            ctx.step(&name, async |tx| self.write(tx, entry).await).await
        }
    }

    async fn write(&self, tx: &mut FencedTx<'_, D::Db, Named>, entry: Entry) -> Result<i64> {
        for statement in entry.statements() {
            tx.terminal(sqlx::query(AssertSqlSafe(statement))).await?;
        }
        self.stalls.pass(entry, Point::BeforeCommit).await;
        Ok(entry.token)
    }

    /// Skips a step that is already written, so it is correct as long as the job holds its lease.
    async fn unfenced_step(&self, entry: Entry) -> Result<i64> {
        let Entry { payout, step, token } = entry;
        let written =
            format!("SELECT token FROM entries WHERE payout = {payout} AND step = {step}");
        if let Some(row) = self.cluster.sql(&written).await?.first() {
            return Ok(row[0]);
        }
        self.stalls.pass(entry, Point::BeforeStep).await;
        let statements = entry.statements().join("; ");
        self.cluster.sql(&format!("BEGIN; {statements}; COMMIT")).await?;
        Ok(token)
    }
}
