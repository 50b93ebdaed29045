//! A service with a settable clock, for tests that drive it by hand.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use fence_runtime::{
    Admin, Fence, LeaseName, Scheduler, Work,
    admin::{Health, JobSummary, Selector, UnfinishedQuery},
};
use fence_tests::{
    jobs::{Job, job},
    parked::HOUR,
};

use crate::{
    checker::show,
    clock::{Now, Settable},
    world::{START, seconds},
};

pub const LEASE: &str = "bill";
pub const DAY: Duration = Duration::from_hours(24);
pub const REQUESTS: &str = "SELECT count(*) FROM fenced_job_work WHERE request_id IS NOT NULL";
pub const WORK_ROWS: &str = "SELECT count(*) FROM fenced_job_work";

pub type Bill<D> = Job<'static, <D as fence_tests::servers::TestDb>::Db, (), anyhow::Error>;

pub struct Service<D: Settable> {
    pub db: D,
    pub fence: Fence<D::Db>,
    pub admin: Admin<D::Db>,
    pub pool: sqlx::Pool<D::Db>,
    pub now: Now,
    /// The error of every run, if there is one.
    pub error: Arc<Mutex<Option<&'static str>>>,
    billed: Arc<Mutex<Vec<String>>>,
}

pub fn daily() -> Work {
    Work::cron("0 2 * * *", "UTC")
}

/// A required job that has one attempt.
pub fn billing() -> Work {
    daily().name("bill").required(true).max_attempts(1)
}

pub fn bill() -> Selector {
    Selector::all().job("bill")
}

pub fn lease() -> LeaseName {
    LEASE.parse().unwrap()
}

impl<D: Settable> Service<D> {
    /// At 00:30 on 03-20, without history.
    pub async fn new(db: D) -> Self {
        let now = Now::new(START.into());
        let pool = db.install(&now).await;
        db.sync(START).await;
        let fence = db.builder(pool.clone()).default_ttl(HOUR * 24).build().await.unwrap();
        let (error, billed) = Default::default();
        Self { admin: fence.admin(), db, fence, pool, now, error, billed }
    }

    pub async fn wait(&self, time: Duration) {
        self.set_clock_by(time.as_secs().cast_signed()).await;
    }

    pub async fn rewind(&self, time: Duration) {
        self.set_clock_by(-time.as_secs().cast_signed()).await;
    }

    pub async fn set_clock_by(&self, seconds: i64) {
        self.db.move_clock(&self.now, seconds).await;
    }

    pub fn fail(&self, error: Option<&'static str>) {
        *self.error.lock().unwrap() = error;
    }

    /// Notes its period when it succeeds.
    pub fn job(&self, lease: &str, work: Work) -> Bill<D> {
        let (error, billed) = (*self.error.lock().unwrap(), self.billed.clone());
        job(lease, move |ctx| {
            Box::pin(async move {
                anyhow::ensure!(error.is_none(), error.unwrap_or_default());
                let period =
                    ctx.period().map(|it| show((seconds(it.previous()), seconds(it.at()))));
                billed.lock().unwrap().extend(period);
                Ok(())
            })
        })
        .work(work)
    }

    /// The periods that were billed since the last call.
    pub fn billed(&self) -> Vec<String> {
        std::mem::take(&mut self.billed.lock().unwrap())
    }

    pub fn scheduler<'a>(&self) -> Scheduler<'a, D::Db> {
        self.fence
            .scheduler()
            .poll_interval(Duration::from_millis(200))
            .reload_interval(Duration::ZERO)
    }

    /// A new replica does all that is due, and stops.
    pub async fn work(&self, work: &Work) {
        let mut replica = self.scheduler().job(|| self.job(LEASE, work.clone())).stepped();
        for _ in 0..3 {
            self.wait(Duration::from_secs(1)).await;
            fence_tests::stepper::within("the replica works", replica.step()).await;
            self.fence.released().await;
        }
    }

    /// Replaces the fence, as a new process does. One fence rejects two names of a job.
    pub async fn restart(&mut self) {
        let builder = self.db.builder(self.pool.clone()).default_ttl(HOUR * 24);
        self.fence = builder.build().await.unwrap();
    }

    /// After this time, a new process with this job does all that is due.
    pub async fn deploy(&mut self, after: Duration, work: &Work) {
        self.wait(after).await;
        self.restart().await;
        self.work(work).await;
    }

    /// As `fence retire --job NAME`. Returns the number of leases.
    pub async fn retire_name(&self, name: &str) -> u64 {
        self.admin.retire_selected(&Selector::all().job(name), "renamed", |_| ()).await.unwrap()
    }

    /// The names that the status of `LEASE` shows.
    pub async fn names(&self) -> Vec<String> {
        let jobs = self.admin.lease(&lease()).await.unwrap().unwrap().jobs;
        let mut names = Vec::from_iter(jobs.into_iter().map(|it| it.job));
        names.sort();
        names.dedup();
        names
    }

    /// As `work`, for a job on the leases `t0`, `t1` and so on.
    pub async fn work_for(&self, tenants: usize, work: &Work) {
        let job = |tenant| self.job(&format!("t{tenant}"), work.clone());
        let mut replica = self.scheduler().each(async || anyhow::Ok(0..tenants), job).stepped();
        for _ in 0..3 {
            self.wait(Duration::from_secs(1)).await;
            fence_tests::stepper::within("the replica works", replica.step()).await;
            self.fence.released().await;
        }
    }

    /// Three tenants have given up 03-20 and 03-21, and have done 03-22.
    pub async fn after_outage(db: D) -> Self {
        let service = Self::new(db).await;
        for error in [None, Some("503 for order 10001"), Some("503 for order 10002"), None] {
            service.fail(error);
            service.work_for(3, &billing()).await;
            service.wait(DAY).await;
        }
        service.rewind(DAY).await;
        assert_eq!(service.billed().len(), 3);
        service
    }

    /// The row of the job `bill`.
    pub async fn summary(&self) -> JobSummary {
        self.admin.jobs(&bill()).await.unwrap().jobs.remove(0)
    }

    /// The lease's health, and the cause of its most urgent job.
    pub async fn status(&self, lease: &str) -> (Health, String) {
        let report = self.admin.lease(&lease.parse().unwrap()).await.unwrap().unwrap();
        let worst = report.jobs.into_iter().min_by_key(|job| (job.health, job.cause.is_none()));
        (report.health, worst.and_then(|job| job.cause).unwrap_or_default())
    }

    /// Each row as its period or key, cause, count, attempts and error.
    pub async fn listed(&self) -> Vec<String> {
        let (mut query, mut rows, mut units) = (UnfinishedQuery::new().limit(2), Vec::new(), 0);
        loop {
            let page = self.admin.unfinished(&query).await.unwrap();
            for it in page.work {
                let period = it.period_start.map(seconds).zip(it.period_end.map(seconds));
                let (what, error) = (period.map_or(it.work_key, show), it.last_error);
                let row = format!("{what} {} x{} {}", it.cause, it.count, it.attempts);
                rows.push(error.map_or(row.clone(), |error| format!("{row} {error}")));
                units += it.count;
            }
            let Some(next) = page.next else {
                assert_eq!(page.total, units);
                return rows;
            };
            query = query.after(next);
        }
    }
}
