//! The replicas of a service, on a database whose clock the test sets.

use std::{
    sync::{Arc, atomic::Ordering::SeqCst},
    time::Duration,
};

use fence_runtime::{DueRuns, Fence, FencedJob, Isolation, Lease, Scheduler, Work};
use fence_tests::{parked::HOUR, servers::TestDb, stepper::within};
use futures_util::FutureExt;

use crate::recipes::{
    clock::{Now, Settable},
    interruption::{Cause, Interruption, UnderTest},
};

/// 2027-03-20 at 00:00 UTC.
pub const START: i64 = 1_805_500_800;
/// Above the examples' level, their own SQL conflicts with the handlers, and a run needs a retry.
const LEVEL: Isolation = Isolation::ReadCommitted;

pub struct Service<D: Settable> {
    pub db: D,
    pub fence: Fence<D::Db>,
    /// Replaces the schedule or `once` key of the job, as an edit of its attribute would.
    pub edit: Option<Work>,
    pool: sqlx::Pool<D::Db>,
    now: Now,
}

impl<D: Settable> Service<D> {
    pub async fn new(db: D) -> Self {
        let now = Now::new(START.into());
        let pool = db.install(&now).await;
        db.sync(START).await;
        let fence = db.builder(pool.clone()).isolation(LEVEL).build().await.unwrap();
        Self { db, fence, edit: None, pool, now }
    }

    pub fn now(&self) -> i64 {
        self.now.load(SeqCst)
    }

    pub async fn advance(&self, time: Duration) {
        self.db.move_clock(&self.now, time.as_secs().cast_signed()).await;
    }

    /// The long-lived replica runs all that is due.
    pub async fn run_due<J: FencedJob<Db = D::Db>>(&self, job: impl Fn() -> J + Send + Sync) {
        assert_eq!(self.try_due(job).await.failed, 0);
    }

    /// Deploys the job without running it. At `START`, it then owes the day that has just ended.
    pub async fn register<J: FencedJob<Db = D::Db>>(&self, job: impl Fn() -> J + Send + Sync) {
        let admin = self.fence.admin();
        admin.pause_all("a deploy").await.unwrap();
        self.run_due(job).await;
        admin.resume_all("the deploy has ended").await.unwrap();
    }

    /// As `run_due`, but runs may fail.
    pub async fn try_due<J: FencedJob<Db = D::Db>>(
        &self,
        job: impl Fn() -> J + Send + Sync,
    ) -> DueRuns {
        let scheduler = self.scheduler(&self.fence, job, None);
        let runs = within("the due work ends", scheduler.run_due()).await.unwrap();
        self.fence.released().await;
        runs
    }

    /// Another replica starts the job, and dies at this statement. Its lease then expires.
    pub async fn kill_at<J: FencedJob<Db = D::Db>>(
        &self,
        statement: u32,
        job: impl Fn() -> J + Send + Sync,
    ) {
        let lease = job().lease().lease_name().unwrap();
        let fence = self.new_replica().await;
        let kill = Interruption::new(Cause::Kill, statement);
        let mut replica = Box::pin(self.scheduler(&fence, job, Some(kill.clone())).run_due());
        tokio::select! {
            () = kill.happened() => {}
            runs = &mut replica => panic!("the job was not killed: {runs:?}"),
        }
        // A dropped scheduler would release the lease, which a dead process cannot do.
        std::mem::forget(replica);
        assert!(self.db.expire(lease.as_str()).await);
    }

    /// Another replica starts the job, and is shut down at this statement.
    pub async fn deploy_at<J: FencedJob<Db = D::Db>>(
        &self,
        statement: u32,
        job: impl Fn() -> J + Send + Sync,
    ) {
        let fence = self.new_replica().await;
        let stopping = fence.clone();
        let begin_shutdown = move || assert!(stopping.shutdown(HOUR).now_or_never().is_none());
        let deploy = Interruption::new(Cause::Deploy(Box::new(begin_shutdown)), statement);
        let shut_down = async {
            deploy.happened().await;
            fence.shutdown(HOUR).await;
        };
        tokio::join!(self.scheduler(&fence, job, Some(deploy.clone())).run(), shut_down);
    }

    /// Runs the job until it waits for the locks of a handler's `write`, which then commits. SQLite
    /// has one writer at a time, so there the write commits first.
    pub async fn run_against<J: FencedJob<Db = D::Db>>(
        &self,
        write: &str,
        job: impl Fn() -> J + Send + Sync,
    ) {
        if D::NAME == "sqlite" {
            self.db.sql(write).await;
            return self.run_due(job).await;
        }
        let mut handler = self.db.session("handler").await;
        handler.ok(format!("BEGIN; {write}")).await;
        let commit = async {
            self.db.view().blocked_as("simulated").await;
            handler.ok("COMMIT").await;
        };
        tokio::join!(self.run_due(job), commit);
    }

    pub async fn new_replica(&self) -> Fence<D::Db> {
        self.db.verifier(self.pool.clone()).isolation(LEVEL).build().await.unwrap()
    }

    fn scheduler<'a, J: FencedJob<Db = D::Db> + 'a>(
        &'a self,
        fence: &Fence<D::Db>,
        job: impl Fn() -> J + Send + Sync + 'a,
        interruption: Option<Arc<Interruption>>,
    ) -> Scheduler<'a, D::Db> {
        fence.scheduler().job(move || UnderTest {
            job: job(),
            work: self.edit.clone(),
            interruption: interruption.clone(),
        })
    }
}

/// The rows of a query with `N` integer columns.
pub async fn integers<const N: usize>(db: &impl TestDb, sql: &str) -> Vec<[i64; N]> {
    let rows = db.sql(sql).await.values;
    let parse = |value: &Option<String>| value.as_ref().unwrap().parse().unwrap();
    rows.iter().map(|row| std::array::from_fn(|column| parse(&row[column]))).collect()
}
