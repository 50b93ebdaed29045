//! Brings one unit of work into a phase, on a lease of its own.

use std::{
    fmt,
    future::pending,
    sync::{Arc, Mutex},
    time::Duration,
};

use fence_runtime::{
    LeaseName, Work,
    admin::{Health, Selector, WorkAction},
};
use fence_tests::{jobs::job, parked::HOUR, stepper::within};
use tokio::sync::Notify;

use crate::{
    clock::Settable,
    service::{Bill, DAY, Service, daily},
    world::wipe,
};

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Kind {
    RequiredPeriod,
    Period,
    /// `once` work in a scheduler's list.
    Item,
    /// `once` work that the service starts with `run`.
    Once,
    Extra,
    Continuous,
    Plain,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Phase {
    Due,
    Running,
    Failing,
    Postponed,
    Unfinished,
    WhileRetired,
    Conflict,
    GivenUp,
    Retired,
    Dismissed,
    DismissedWithSteps,
    Cancelled,
    Done,
}

impl Kind {
    /// The other kinds have a table each.
    pub fn label(self) -> &'static str {
        match self {
            Self::Extra => "extra run, ",
            Self::Continuous => "continuous, ",
            Self::Plain => "no key, ",
            _ => "",
        }
    }
}

impl Phase {
    pub fn label(self) -> &'static str {
        match self {
            Self::Due => "due",
            Self::Running => "running",
            Self::Failing => "failing",
            Self::Postponed => "postponed",
            Self::Unfinished => "unfinished",
            Self::WhileRetired => "unfinished, `while_retired`",
            Self::Conflict => "unfinished, `conflict`",
            Self::GivenUp => "given up",
            Self::Retired => "retired",
            Self::Dismissed => "dismissed",
            Self::DismissedWithSteps => "dismissed, with steps",
            Self::Cancelled => "cancelled",
            Self::Done => "done",
        }
    }
}

/// What an action can change.
#[derive(Debug, PartialEq)]
pub struct State {
    pub work: String,
    pub extra_runs: i64,
    pub is_retired: bool,
    pub is_paused: bool,
    pub is_held: bool,
    pub needs_attention: bool,
}

#[derive(Default)]
struct Runs {
    /// How the next run ends. It succeeds without one.
    next: Option<Phase>,
    keys: Vec<Option<String>>,
}

pub struct Scene<'s, D: Settable> {
    pub service: &'s Service<D>,
    pub lease: LeaseName,
    kind: Kind,
    phase: Phase,
    runs: Arc<Mutex<Runs>>,
    hangs: Arc<Notify>,
}

impl<D: Settable> fmt::Display for Scene<'_, D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} {:?}", self.kind, self.phase)
    }
}

impl<'s, D: Settable> Scene<'s, D> {
    pub async fn new(service: &'s Service<D>, kind: Kind, phase: Phase) -> Self {
        service.fence.released().await;
        service.db.sql(wipe()).await;
        // A fence remembers the tokens and the jobs of a lease.
        let lease = format!("lease:{}", fastrand::u64(..)).parse().unwrap();
        let scene =
            Self { service, lease, kind, phase, runs: Arc::default(), hangs: Arc::default() };
        if matches!(kind, Kind::RequiredPeriod | Kind::Period | Kind::Extra) {
            scene.work().await;
            service.wait(DAY).await;
        }
        if kind == Kind::Extra {
            scene.work().await;
            service.admin.trigger(&scene.lease, None, "why").await.unwrap();
        }
        scene.enter_phase().await;
        scene
    }

    async fn enter_phase(&self) {
        let admin = &self.service.admin;
        match self.phase {
            Phase::Running => return,
            Phase::Due => {
                admin.pause_all("the row is stored, and nothing starts").await.unwrap();
                self.work().await;
                admin.resume_all("why").await.unwrap();
                return;
            }
            Phase::WhileRetired => drop(self.service.retire_name("job").await),
            Phase::Conflict => self.lose_key().await,
            _ => {}
        }
        self.service.wait(Duration::from_secs(1)).await;
        self.runs.lock().unwrap().next = Some(self.phase);
        self.work().await;
        self.runs.lock().unwrap().next = None;
        match self.phase {
            Phase::Dismissed | Phase::DismissedWithSteps => {
                assert_eq!(admin.dismiss(&self.lease, None, None, "why").await.unwrap(), 1);
            }
            Phase::Retired => admin.retire(&self.lease, None, "why").await.unwrap(),
            Phase::Cancelled => {
                drop(admin.cancel(&self.selector().await, HOUR, "why").await.unwrap())
            }
            _ => {}
        }
    }

    /// A job of another service runs the occurrence that is due.
    async fn lose_key(&self) {
        let service = self.service;
        let fence = service.db.builder(service.pool.clone()).build().await.unwrap();
        let other = Work::cron("0 2,3 * * *", "UTC").name("other").catch_up(9);
        service.rewind(DAY).await;
        for after in [Duration::ZERO, DAY] {
            service.wait(after).await;
            let job = || service.job(self.lease.as_str(), other.clone());
            fence.scheduler().job(job).run_due().await.unwrap();
        }
    }

    pub fn job(&self) -> Bill<D> {
        let runs = self.runs.clone();
        let hangs = self.hangs.clone();
        let work = match self.kind {
            Kind::RequiredPeriod => daily().required(true),
            Kind::Period | Kind::Extra => daily(),
            Kind::Item | Kind::Once => Work::once("payout").required(self.phase != Phase::GivenUp),
            Kind::Continuous | Kind::Plain => Work::unnamed(),
        };
        let is_retried = matches!(
            self.phase,
            Phase::Failing | Phase::Running | Phase::Retired | Phase::Cancelled
        );
        let work =
            if is_retried || self.kind == Kind::Continuous { work } else { work.max_attempts(1) };
        job(self.lease.as_str(), move |ctx| {
            Box::pin(async move {
                runs.lock().unwrap().keys.push(ctx.work_key().map(str::to_owned));
                let next = runs.lock().unwrap().next.take();
                match next {
                    None | Some(Phase::Done) => return Ok(()),
                    Some(Phase::Postponed) => return Err(ctx.postpone(HOUR).into()),
                    Some(Phase::Running) => {
                        hangs.notify_one();
                        pending::<()>().await;
                    }
                    Some(Phase::DismissedWithSteps) => {
                        ctx.step("debit", async |_| anyhow::Ok(())).await?
                    }
                    Some(_) => {}
                }
                anyhow::bail!("down")
            })
        })
        .work(work.name("job").backoff(HOUR, HOUR))
    }

    /// A scheduler does what is due, or else the service calls `run`.
    async fn work(&self) {
        let scheduler = self.service.scheduler();
        match self.kind {
            Kind::Once | Kind::Plain => drop(self.service.fence.run(self.job()).await),
            Kind::Continuous => scheduler.continuous(|| self.job()).stepped().step().await,
            _ => scheduler.job(|| self.job()).stepped().step().await,
        }
        self.service.fence.released().await;
    }

    /// Performs an action while the work is in its phase.
    pub async fn during<T>(&self, action: impl Future<Output = T>) -> T {
        if self.phase != Phase::Running {
            return within("the action ends", action).await;
        }
        self.runs.lock().unwrap().next = Some(Phase::Running);
        let run = async {
            self.work().await;
            pending().await
        };
        let action = async {
            self.hangs.notified().await;
            action.await
        };
        tokio::select! {
            never = run => never,
            result = within("the action ends", action) => result,
        }
    }

    pub async fn key(&self) -> String {
        let db = &self.service.db;
        let own = "SELECT min(work_key) FROM fenced_job_work WHERE job = 'job'";
        let done = "SELECT min(work_key) FROM fenced_job_done";
        db.text(if self.phase == Phase::Done { done } else { own }).await.unwrap()
    }

    pub async fn selector(&self) -> Selector {
        Selector::all().lease(&self.lease).key(self.key().await)
    }

    /// The actions of the work's entry in the status, if it has one.
    pub async fn offered(&self) -> Option<Vec<WorkAction>> {
        let jobs = self.service.admin.lease(&self.lease).await.unwrap().unwrap().jobs;
        let is_shown = !matches!(
            self.phase,
            Phase::Due
                | Phase::Retired
                | Phase::Dismissed
                | Phase::DismissedWithSteps
                | Phase::Cancelled
                | Phase::Done
        );
        let entry = jobs.into_iter().rfind(|it| it.job == "job" && is_shown)?;
        Some(entry.actions)
    }

    pub async fn state(&self) -> State {
        let db = &self.service.db;
        let mut work = Vec::new();
        for column in ["state", "cause", "request_id"] {
            let select = format!("SELECT max({column}) FROM fenced_job_work WHERE job = 'job'");
            work.push(db.text(select).await.unwrap_or_default());
        }
        work.push(db.int("SELECT count(backoff) FROM fenced_job_work").await.to_string());
        let report = self.service.admin.lease(&self.lease).await.unwrap().unwrap();
        let lease = report.lease.as_ref();
        State {
            work: work.join(" "),
            extra_runs: db.int("SELECT count(*) FROM fenced_job_work WHERE kind = 'extra'").await,
            is_retired: report.jobs.iter().any(|it| it.retired),
            is_paused: lease.is_some_and(|it| it.paused.is_some()),
            is_held: lease.is_some_and(|it| it.remaining.is_some()),
            needs_attention: report.health <= Health::Failing
                && report.jobs.iter().any(|it| it.health <= Health::Failing),
        }
    }

    /// Checks that the work runs now, and returns the word for that.
    pub async fn assert_starts(&self, key: &str) -> &'static str {
        self.runs.lock().unwrap().keys.clear();
        self.work().await;
        let keys = std::mem::take(&mut self.runs.lock().unwrap().keys);
        let key = (self.kind != Kind::Continuous).then(|| key.to_owned());
        assert_eq!(keys, [key], "{self}");
        match (self.kind, self.phase) {
            (Kind::Once, _) => "allows `run`",
            (_, Phase::Done) => "repeats",
            _ => "starts",
        }
    }
}
