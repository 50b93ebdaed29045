//! A service with one job, whose runs end when the test says so, and the monitoring beside it.

use std::{future::pending, sync::atomic::Ordering::SeqCst, time::Duration};

use axum::{
    body::{Body, to_bytes},
    http::Request,
};
use fence_runtime::{
    Admin, Fence, LeaseName, Stepped,
    admin::{Health, Selector, StatusQuery},
    dashboard::Dashboard,
};
use fence_tests::{
    fence_program,
    jobs::{Job, job},
    log,
    parked::HOUR,
    rows,
    stepper::within,
};
use jiff::{Timestamp, tz::TimeZone};
use tokio::{process::Command, sync::oneshot};
use tower::ServiceExt;

use super::{
    cases::{Case, Steps},
    clock::{Now, Settable},
};

/// 2027-03-20 00:00:10 UTC. Samples are taken at that second of each minute.
const START: i64 = 1_805_500_810;

#[derive(Clone, Copy)]
pub(super) enum Op {
    /// The scheduler starts a run, unless it has just done so.
    Start,
    /// The service starts a run itself.
    Call,
    /// The scheduler plans the job.
    Plan,
    Succeed,
    Fail,
    Postpone,
    /// The run's process ends, and its lease expires.
    Crash,
    /// These minutes pass, each with a sample at its end.
    Wait(u32),
    /// One more sample, without a wait.
    Sample,
    SkipMinutes(i64),
    SkipHours(i64),
    /// The clock moves to the first minute of the next month.
    NextMonth,
    /// The clock moves to the end of the backoff or the postponement.
    AwaitRetry,
    /// These minutes pass without a sample. Each attempt in them starts on time, and fails at once.
    FailFor(i64),
    Pause,
    Resume,
    /// `fence retry LEASE --key KEY`
    Retry,
    /// These minutes pass, in which a script repeats `fence retry --all`. Each attempt fails.
    RetryAllFor(i64),
    Trigger,
    /// A required job of another service uses the job's schedule under another name.
    Conflict,
    DropTable,
}

pub(super) struct Sample {
    pub(super) fails_check: bool,
    pub(super) health: Option<Health>,
    pub(super) gauges: String,
}

/// Ends a run with a result.
type Run = oneshot::Sender<Op>;

pub(super) struct Service<D: Settable> {
    db: D,
    now: Now,
    fence: Fence<D::Db>,
    admin: Admin<D::Db>,
    lease: String,
    started: (flume::Sender<Run>, flume::Receiver<Run>),
}

impl<D: Settable> Service<D> {
    pub(super) async fn new(db: D) -> Self {
        let now = Now::new(START.into());
        let pool = db.install(&now).await;
        db.sync(START).await;
        let fence = db.builder(pool.clone()).default_ttl(HOUR * 24).build().await.unwrap();
        let admin = Admin::builder(pool).build().await.unwrap();
        Self { db, now, fence, admin, lease: String::new(), started: flume::unbounded() }
    }

    pub(super) async fn play(&mut self, case: &Case) -> Vec<Sample> {
        self.reset().await;
        let lease: LeaseName = self.lease.parse().unwrap();
        let mut replica = self.replica(case);
        let mut run = None;
        let mut call = None;
        let mut samples = Vec::new();
        for &op in &case.ops {
            match op {
                Op::Start if run.is_some() => {}
                Op::Start => run = Some(self.start(&mut replica).await),
                Op::Call => {
                    call = Some(self.fence.start(self.job(case)).await.unwrap());
                    run = self.started.1.recv_async().await.ok();
                }
                Op::Plan => run = self.step(&mut replica).await,
                Op::Succeed | Op::Fail | Op::Postpone => {
                    assert!(run.take().unwrap().send(op).is_ok());
                    match call.take() {
                        Some(call) => _ = call.await,
                        None => run = self.step(&mut replica).await,
                    }
                }
                Op::Crash => {
                    self.crash(std::mem::replace(&mut replica, self.replica(case))).await;
                    run = None;
                }
                Op::Wait(minutes) => {
                    for _ in 0..minutes {
                        self.pass(60 - (self.now() - START) % 60).await;
                        samples.push(self.sample(samples.last()).await);
                    }
                }
                Op::Sample => samples.push(self.sample(samples.last()).await),
                Op::SkipMinutes(minutes) => self.pass(minutes * 60).await,
                Op::SkipHours(hours) => self.pass(hours * 3600).await,
                Op::NextMonth => self.pass(self.until_next_month()).await,
                Op::AwaitRetry => self.pass(self.until_retry().await).await,
                Op::FailFor(minutes) => self.fail_for(&mut replica, minutes).await,
                Op::Pause => self.admin.pause(&lease, "why").await.unwrap(),
                Op::Resume => self.admin.resume(&lease, "why").await.unwrap(),
                Op::Retry => self.retry(&lease).await,
                Op::RetryAllFor(minutes) => self.retry_all_for(&mut replica, minutes).await,
                Op::Trigger => _ = self.admin.trigger(&lease, None, "why").await.unwrap(),
                Op::Conflict => self.add_conflict().await,
                Op::DropTable => _ = self.db.sql("DROP TABLE fenced_job_work").await,
            }
            if run.is_none() {
                self.fence.released().await;
            }
        }
        samples
    }

    /// Empties the tables, and sets the clock back to its start.
    async fn reset(&mut self) {
        self.fence.released().await;
        for table in "leases done schedules names live_names spans work steps".split(' ') {
            self.db.sql(format!("DELETE FROM fenced_job_{table}")).await;
        }
        self.pass(START - self.now()).await;
        self.lease = log::lease("paged");
    }

    fn now(&self) -> i64 {
        self.now.load(SeqCst)
    }

    async fn pass(&self, seconds: i64) {
        self.db.move_clock(&self.now, seconds).await;
    }

    fn until_next_month(&self) -> i64 {
        let today = Timestamp::from_second(self.now()).unwrap().to_zoned_datetime(TimeZone::UTC);
        let first = today.last_of_month().unwrap().tomorrow().unwrap().start_of_day().unwrap();
        first.timestamp().as_second() + START % 60 - self.now()
    }

    /// In seconds. It is zero before the first attempt.
    async fn until_retry(&self) -> i64 {
        let retry_at = self.db.int("SELECT COALESCE(MAX(retry_at), 0) FROM fenced_job_work").await;
        (retry_at / 1_000_000 - self.now()).max(0)
    }

    async fn fail_for(&self, replica: &mut Stepped<'_>, minutes: i64) {
        let end = self.now() + minutes * 60;
        loop {
            let delay = self.until_retry().await;
            if self.now() + delay >= end {
                return self.pass((end - self.now()).max(0)).await;
            }
            self.pass(delay).await;
            assert!(self.start(replica).await.send(Op::Fail).is_ok());
            assert!(self.step(replica).await.is_none(), "the retry has no backoff");
            self.fence.released().await;
        }
    }

    /// The script runs every ten minutes, so the job needs a longer backoff.
    async fn retry_all_for(&self, replica: &mut Stepped<'_>, minutes: i64) {
        for _ in 0..minutes / 10 {
            self.pass(600).await;
            let all = Selector::all().with_failing();
            self.admin.retry(&all, "a script", |_| ()).await.unwrap();
            if self.until_retry().await == 0 {
                assert!(self.start(replica).await.send(Op::Fail).is_ok());
                assert!(self.step(replica).await.is_none(), "the retry has no backoff");
                self.fence.released().await;
            }
        }
    }

    async fn retry(&self, lease: &LeaseName) {
        let key = self.db.text("SELECT work_key FROM fenced_job_work").await.unwrap();
        let selector = Selector::all().lease(lease).key_prefix(key);
        assert_eq!(self.admin.retry(&selector, "why", |_| ()).await.unwrap().requested, 1);
    }

    fn job(&self, case: &Case) -> Job<'static, D::Db, (), anyhow::Error> {
        let started = self.started.0.clone();
        let step = match case.steps {
            Steps::None | Steps::Failing => None,
            Steps::Same => Some("debit".to_owned()),
            Steps::New => Some(format!("page-{}", self.now())),
        };
        let has_failing_step = matches!(case.steps, Steps::Failing);
        let job = job(&self.lease, move |ctx| {
            Box::pin(async move {
                if has_failing_step {
                    let debit = ctx.step("debit", async |_| Err::<(), _>(anyhow::anyhow!("no")));
                    debit.await.unwrap_err();
                }
                if let Some(step) = step {
                    ctx.step(&step, async |_| anyhow::Ok(())).await?;
                }
                let (run, result) = oneshot::channel();
                started.send(run).unwrap();
                match result.await? {
                    Op::Fail => anyhow::bail!("no rates"),
                    Op::Postpone => Err(ctx.postpone(Duration::from_secs(30)).into()),
                    _ => Ok(()),
                }
            })
        });
        job.work(case.work.clone())
    }

    fn replica<'a>(&'a self, case: &'a Case) -> Stepped<'a> {
        let scheduler = self.fence.scheduler().poll_interval(Duration::from_millis(200));
        let job = move || self.job(case);
        if case.is_continuous { scheduler.continuous(job) } else { scheduler.job(job) }.stepped()
    }

    /// Returns when the scheduler is idle, or has started a run.
    async fn step(&self, replica: &mut Stepped<'_>) -> Option<Run> {
        tokio::select! {
            () = within("the replica works", replica.step()) => None,
            run = self.started.1.recv_async() => run.ok(),
        }
    }

    async fn start(&self, replica: &mut Stepped<'_>) -> Run {
        for _ in 0..5 {
            self.pass(1).await;
            if let Some(run) = self.step(replica).await {
                return run;
            }
            self.fence.released().await;
        }
        panic!("no run has started");
    }

    /// While its lease has another owner, the dropped run can record nothing.
    async fn crash(&self, mut replica: Stepped<'_>) {
        const UPDATE: &str = "UPDATE fenced_job_leases SET owner_token";
        let owner = self.db.text("SELECT owner_token FROM fenced_job_leases").await.unwrap();
        // A query in flight may hold SQLite's write lock.
        let polling = async move {
            replica.step().await;
            pending::<()>().await;
        };
        tokio::select! {
            () = polling => {}
            _ = self.db.sql(format!("{UPDATE} = 'none'")) => {}
        }
        self.fence.released().await;
        let now = match D::NAME {
            "postgres" => format!("to_timestamp({})", self.now()),
            _ => format!("{}000000", self.now()),
        };
        self.db.sql(format!("{UPDATE} = '{owner}', leased_until = {now}")).await;
        self.pass(1).await;
    }

    async fn add_conflict(&self) {
        let [since, now, until] = [-3600, 0, 3600].map(|it| (self.now() + it) * 1_000_000);
        for names in ["'paged', 'export'", "'export', 'paged'"] {
            let row = format!("'{}', {names}, 1, 0, {since}, {now}, {until}", self.lease);
            self.db.sql(format!("INSERT INTO fenced_job_live_names VALUES ({row})")).await;
        }
        let name = "job='export', schedule_id=1, is_shared=1, bound_at=0";
        self.db.sql(rows::insert("names", &self.lease, name)).await;
    }

    async fn sample(&self, previous: Option<&Sample>) -> Sample {
        let page = self.admin.status(&StatusQuery::new()).await.ok();
        let health = page.map(|it| it.leases.first().map_or(Health::Ok, |lease| lease.health));
        if D::NAME != "postgres" {
            let fails_check = health.is_none_or(Health::needs_operator);
            return Sample { fails_check, health, gauges: String::new() };
        }
        let request = Request::get("/metrics").body(Body::empty()).unwrap();
        let router: axum::Router = Dashboard::new(self.admin.clone()).metrics_router();
        let body = router.oneshot(request).await.unwrap().into_body();
        let gauges = String::from_utf8(to_bytes(body, usize::MAX).await.unwrap().into()).unwrap();
        // A process for each minute would take most of the test's time.
        if let Some(same) = previous.filter(|it| it.health == health && it.gauges == gauges) {
            return Sample { fails_check: same.fails_check, health, gauges };
        }
        let mut check = Command::new(fence_program());
        check.env_remove("FENCE_SCHEMA").env_remove("FENCE_TABLE_PREFIX");
        check.env("DATABASE_URL", self.db.url());
        let output = check.args(["status", "--check", "--connect-timeout=60s"]).output().await;
        Sample { fails_check: !output.unwrap().status.success(), health, gauges }
    }
}
