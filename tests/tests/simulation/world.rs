//! Plays a history with real fences and schedulers, and collects the facts.

use std::{
    future::pending,
    sync::{Arc, Mutex, atomic::Ordering::SeqCst},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use fence_runtime::{
    Admin, Fence, LeaseName, Stepped,
    admin::{CancelOutcome, Health, LeaseReport, Selector, UnfinishedQuery},
};
use fence_tests::{parked::HOUR, stepper::within};
use sqlx::Pool;
use tokio::sync::Notify;

use crate::{
    checker::{Facts, Listed, TTL, ensure, show},
    clock::{Now, Settable},
    history::{End, NAMES, Op, REPLICAS, Schedule, Setup, TENANTS},
    replica::Stage,
    second_service::EXPORT,
    service::REQUESTS,
};

/// Saturday, 2027-03-20 00:30 UTC: a week before Berlin's clocks change.
pub const START: i64 = 1_805_502_600;

/// Empties all of fence's tables, except the record of the import.
pub fn wipe() -> String {
    let tables = "leases done schedules names live_names delays period_readers spans work steps \
                  history generations";
    String::from_iter(tables.split(' ').map(|it| format!("DELETE FROM fenced_job_{it};")))
}

pub struct World<D: Settable> {
    pub db: D,
    pool: Pool<D::Db>,
    pub now: Now,
    /// Without and with history, for each replica.
    fences: Vec<[Fence<D::Db>; 2]>,
    pub second_service: Fence<D::Db>,
    pub schedulers: [Option<Stepped<'static>>; REPLICAS],
    pub generation: i64,
    pub stage: Arc<Mutex<Option<Stage>>>,
    pub hangs: Arc<Notify>,
    /// Whether it reads the gauges after each operation, which takes time.
    pub notes_signals: bool,
    plays: u32,
}

pub fn seconds(time: SystemTime) -> i64 {
    time.duration_since(UNIX_EPOCH).unwrap().as_secs().cast_signed()
}

/// Keeps polling a scheduler whose run hangs: a query in flight may hold SQLite's write lock.
async fn beside(scheduler: &mut Stepped<'static>, action: impl Future) {
    let polling = async {
        scheduler.step().await;
        pending::<()>().await;
    };
    tokio::select! {
        () = polling => {}
        _ = action => {}
    }
}

impl<D: Settable> World<D> {
    pub async fn new(db: D) -> Self {
        let now = Now::new(START.into());
        let pool = db.install(&now).await;
        let (fences, schedulers, stage, hangs) = Default::default();
        let second_service = db.builder(pool.clone()).fenced_connections(1).build().await.unwrap();
        let mut world = Self {
            db,
            pool,
            now,
            fences,
            second_service,
            schedulers,
            generation: 0,
            stage,
            hangs,
            notes_signals: false,
            plays: 0,
        };
        world.pass(0).await;
        for _ in 0..REPLICAS {
            world.fences.push([world.fence(false).await, world.fence(true).await]);
        }
        world
    }

    pub async fn fence(&self, has_history: bool) -> Fence<D::Db> {
        let builder = self.db.builder(self.pool.clone()).default_ttl(TTL).fenced_connections(1);
        let builder = if has_history { builder.history(HOUR * 24 * 5) } else { builder };
        builder.build().await.unwrap()
    }

    pub async fn replace_fence(&mut self, replica: usize) {
        let has_history = self.stage(|it| it.setup.has_history);
        self.fences[replica][usize::from(has_history)] = self.fence(has_history).await;
    }

    pub fn now(&self) -> i64 {
        self.now.load(SeqCst)
    }

    pub async fn pass(&self, seconds: i64) {
        self.db.move_clock(&self.now, seconds).await;
    }

    pub fn stage<T>(&self, change: impl FnOnce(&mut Stage) -> T) -> T {
        change(self.stage.lock().unwrap().as_mut().unwrap())
    }

    pub fn fence_of(&self, replica: usize) -> &Fence<D::Db> {
        &self.fences[replica][usize::from(self.stage(|it| it.setup.has_history))]
    }

    pub fn admin(&self) -> Admin<D::Db> {
        self.fence_of(0).admin()
    }

    pub fn lease(&self, tenant: usize) -> LeaseName {
        self.stage(|it| format!("{}:{tenant}", it.name)).parse().unwrap()
    }

    /// Plays the operations, lets the service recover, and then resolves what is unfinished.
    pub async fn play(&mut self, setup: Setup, ops: &[Op]) -> Result<Facts, String> {
        self.reset(setup).await;
        self.stage(|it| it.is_compared = ops.iter().any(|op| matches!(op, Op::Rename(..))));
        self.apply(Op::Work(0, End::Succeeds)).await?;
        // The jobs exist from now on.
        let start = self.now();
        for op in ops {
            self.apply(*op).await?;
        }
        let (schedule, end) = (self.stage(|it| it.schedules[0]), self.now());
        for tenant in 0..TENANTS {
            self.apply(Op::Pause(tenant, false)).await?;
            self.apply(Op::List(0, tenant, true)).await?;
        }
        self.apply(Op::ResumeJob).await?;
        self.apply(Op::Optional(false)).await?;
        self.remove_second_service().await;
        let conflicts = self.stage(|it| it.facts.conflicts);
        self.apply(Op::Deploy(0, schedule)).await?;
        // Long enough for the first period after any edit.
        let days = if matches!(schedule, Schedule::Cron("0 2 * * MON", _)) { 11 } else { 3 };
        for minutes in [70, 10, days * 1440 + self.stage(|it| it.delays[0])] {
            self.apply(Op::Wait(minutes)).await?;
            self.apply(Op::Work(0, End::Succeeds)).await?;
        }
        self.observe().await?;
        ensure!(self.stage(|it| it.facts.conflicts) == conflicts, "one live name is a conflict");
        self.check_recovery((start, end)).await?;

        let listed = self.stage(|it| it.facts.listed.clone());
        for tenant in 0..TENANTS {
            // An extra run that stopped after its step has no period to rerun, nor has a conflict.
            let mut periods = listed
                .iter()
                .filter(|it| !it.key.starts_with("request/") && it.taken_key().is_none());
            if let Some(first) = periods.find(|it| it.tenant == tenant) {
                ensure!(
                    self.rerun(tenant, &first.key, false).await,
                    "{} cannot be rerun",
                    first.key
                );
                self.apply(Op::Work(0, End::Succeeds)).await?;
                let is_done = self.stage(|it| it.facts.is_done(tenant, &first.key));
                ensure!(is_done, "the rerun of {} did not run", first.key);
            }
            if listed.iter().any(|it| it.tenant == tenant) {
                self.admin().dismiss(&self.lease(tenant), None, None, "the rest").await.unwrap();
                self.stage(|Stage { facts, .. }| {
                    facts
                        .dismissed
                        .extend(facts.listed.iter().filter(|it| it.tenant == tenant).cloned());
                });
            }
        }
        if !listed.is_empty() {
            self.observe().await?;
            ensure!(self.stage(|it| it.facts.listed.is_empty()), "dismissed work is still listed");
            self.check_recovery((start, end)).await?;
        }
        let facts = self.stage(|it| it.facts.clone());
        facts.check_signals()?;
        Ok(facts)
    }

    async fn reset(&mut self, setup: Setup) {
        (self.schedulers, self.plays) = (Default::default(), self.plays + 1);
        self.db.sql(wipe()).await;
        self.pass(START - self.now()).await;
        *self.stage.lock().unwrap() = Some(Stage {
            setup,
            // A fence remembers the tokens of a name.
            name: format!("play{}", self.plays),
            schedules: [setup.schedule; REPLICAS],
            delays: [0; REPLICAS],
            lists: [[true; TENANTS]; REPLICAS],
            starts: [None; TENANTS],
            names: [NAMES[0]; REPLICAS],
            declares: [false; REPLICAS],
            is_optional: false,
            is_compared: false,
            generation: self.generation,
            end: End::Succeeds,
            paused_names: Vec::new(),
            facts: Facts::default(),
        });
    }

    /// Health is ok exactly when nothing is listed.
    async fn check_recovery(&self, time: (i64, i64)) -> Result<(), String> {
        let (setup, facts) = self.stage(|it| (it.setup, it.facts.clone()));
        if setup.is_required() {
            facts.check_coverage(time)?;
        }
        let mut jobs = self.admin().jobs(&Selector::all()).await.unwrap().jobs;
        jobs.retain(|it| it.job.as_deref() != Some(EXPORT));
        let owing =
            (0..TENANTS).filter(|tenant| facts.listed.iter().any(|it| it.tenant == *tenant));
        let units: u64 = facts.listed.iter().map(|it| it.count).sum();
        let ok = (TENANTS - owing.count()) as u64;
        let is_right = matches!(&jobs[..], [job] if (job.ok, job.unfinished) == (ok, units));
        ensure!(is_right, "the rows of the jobs are {jobs:#?}");
        for tenant in 0..TENANTS {
            let report = self.admin().lease(&self.lease(tenant)).await.unwrap().unwrap();
            let is_listed = facts.listed.iter().any(|it| it.tenant == tenant);
            let is_required = setup.is_required() || setup.has_steps;
            ensure!(is_required || !is_listed, "work is listed that is not required");
            ensure!((report.health == Health::Ok) != is_listed, "the status is {report:#?}");
            let is_idle = report.jobs.iter().all(|it| it.requests.is_empty());
            ensure!(is_idle, "a request is pending: {report:#?}");
        }
        Ok(())
    }

    /// Applies the operation, and notes its effects.
    async fn apply(&mut self, op: Op) -> Result<(), String> {
        self.pass(1).await;
        let (runs, requests) = self.stage(|it| (it.facts.runs.len(), it.facts.requests.len()));
        self.act(op).await?;
        if self.notes_signals {
            self.note_signals().await;
        }
        self.stage(|Stage { facts, .. }| {
            // The key of an extra run is random.
            let key = |key: &str| key.split('/').next().unwrap().to_owned();
            let runs = facts.runs[runs..].iter().map(|it| {
                let (period, step) = (it.period.map(show), it.has_debited);
                format!("run {} {} {period:?} {} {step}", it.tenant, key(&it.key), it.attempt)
            });
            let requests = facts.requests[requests..].iter();
            let requests = requests.map(|it| format!("request {} {}", it.0, key(&it.1)));
            let listed = facts.listed.iter().map(|it| {
                format!("listed {} {} x{} {}", it.tenant, show(it.period), it.count, it.cause)
            });
            let health = format!("health {:?}", facts.health);
            if !facts.is_incomparable {
                facts.effects.push(runs.chain(requests).chain(listed).chain([health]).collect());
            }
        });
        Ok(())
    }

    async fn act(&mut self, op: Op) -> Result<(), String> {
        let now = self.now();
        match op {
            Op::Wait(minutes) => self.pass(i64::from(minutes) * 60).await,
            Op::Work(replica, end) | Op::RunDue(replica, end) => {
                let runs = self.stage(|it| it.facts.runs.len());
                if matches!(op, Op::Work(..)) {
                    self.work(replica, end).await;
                } else {
                    self.run_due(replica, end).await?;
                }
                ensure!(
                    self.stage(|it| it.paused_names.is_empty() || it.facts.runs.len() == runs),
                    "a paused job ran"
                );
                return self.observe().await;
            }
            Op::Deploy(replica, schedule) | Op::Edit(replica, schedule) => {
                self.stage(|it| it.schedules[replica] = schedule);
                self.schedulers[replica].take_if(|_| matches!(op, Op::Deploy(..)));
            }
            Op::Rename(replica, name) => {
                self.stage(|it| (it.names[replica], it.declares[replica]) = (name, false));
                self.schedulers[replica] = None;
                self.replace_fence(replica).await;
            }
            Op::Delay(replica, minutes) => self.stage(|it| it.delays[replica] = minutes),
            Op::List(replica, tenant, is_in) => self.stage(|it| it.lists[replica][tenant] = is_in),
            Op::Return(tenant) => self.stage(|it| {
                it.lists.iter_mut().for_each(|list| list[tenant] = true);
                it.starts[tenant] = Some(UNIX_EPOCH + Duration::from_secs(now.cast_unsigned()));
                it.facts.excuses.push((tenant, (0, now)));
            }),
            Op::Optional(is_optional) => self.set_optional(is_optional).await,
            Op::Export(end) => self.export(end).await,
            _ => return self.operate(op).await,
        }
        Ok(())
    }

    pub async fn list(&self) -> Vec<Listed> {
        let page = self.admin().unfinished(&UnfinishedQuery::new().limit(1000)).await.unwrap();
        Vec::from_iter(page.work.into_iter().map(|it| Listed {
            tenant: it.lease.rsplit(':').next().unwrap().parse().unwrap(),
            period:
                it.period_start.map(seconds).zip(it.period_end.map(seconds)).unwrap_or_default(),
            cause: format!("{} after {}", it.cause, it.attempts),
            key: it.work_key,
            count: it.count,
        }))
    }

    /// Reads the list and the health, and checks all that is known so far.
    pub async fn observe(&self) -> Result<(), String> {
        let listed = self.list().await;
        let owing = self.stage(|Stage { facts, setup, .. }| {
            let new = Vec::from_iter(listed.iter().filter(|it| !facts.ever_listed.contains(it)));
            facts.ever_listed.extend(new.into_iter().cloned());
            facts.listed = listed;
            let is_required = setup.is_required() || setup.has_steps;
            let owing = (0..TENANTS).filter(|tenant| is_required && facts.owes(*tenant));
            facts.check(*setup).map(|()| Vec::from_iter(owing))
        })?;
        let is_compared = self.stage(|it| it.is_compared && !it.facts.is_incomparable);
        for tenant in (0..TENANTS).filter(|tenant| is_compared || owing.contains(tenant)) {
            let report = self.report_without_conflict(tenant).await;
            let is_true = report.health < Health::Paused || !owing.contains(&tenant);
            ensure!(is_true, "work is owed, but the status is {report:#?}");
            self.stage(|it| it.facts.health[tenant] = Some(report.health));
        }
        Ok(())
    }

    /// Two live names are the one difference that a rename may make, so this only counts them.
    async fn report_without_conflict(&self, tenant: usize) -> LeaseReport {
        let read = async || self.admin().lease(&self.lease(tenant)).await.unwrap().unwrap();
        let report = read().await;
        if !report.jobs.iter().flat_map(|it| &it.cause).any(|it| it.starts_with("conflict")) {
            return report;
        }
        self.stage(|it| it.facts.conflicts += 1);
        self.db.sql("DELETE FROM fenced_job_live_names").await;
        read().await
    }

    /// Checks that the counts match the runs, and that no due work is left uncounted.
    async fn run_due(&mut self, replica: usize, end: End) -> Result<(), String> {
        self.schedulers[replica] = None;
        self.prepare_work(replica, end).await;
        let runs = || self.stage(|it| it.facts.runs.len() as u64);
        let before = runs();
        let scheduler = self.scheduler(replica).poll_interval(Duration::from_millis(20));
        let counts = within("`run_due` ends", scheduler.run_due()).await.unwrap();
        let after = runs();
        let counted = counts.succeeded + counts.failed + counts.postponed;
        ensure!(counted == after - before, "{} runs, but {counts:?}", after - before);

        within("a replica works", self.scheduler(replica).stepped().step()).await;
        within("leases are released", self.fence_of(replica).released()).await;
        ensure!(runs() == after, "`run_due` has left work that could run: {counts:?}");
        Ok(())
    }

    async fn prepare_work(&self, replica: usize, end: End) {
        self.stage(|it| it.end = end);
        self.declare_rename(replica).await;
    }

    /// Steps a replica until its requests are carried out, or a run hangs.
    async fn work(&mut self, replica: usize, end: End) {
        self.prepare_work(replica, end).await;
        let mut scheduler =
            self.schedulers[replica].take().unwrap_or_else(|| self.scheduler(replica).stepped());
        if self.stage(|it| it.is_compared) && self.db.int(REQUESTS).await > 0 {
            // A request races with the plan that passes over its period. Here the plan wins.
            self.admin().pause_all("the plan goes first").await.unwrap();
            within("a replica plans", scheduler.step()).await;
            self.admin().resume_all("it has planned").await.unwrap();
        }
        let steps = async {
            for _ in 0..5 {
                let requests = self.db.int(REQUESTS).await;
                scheduler.step().await;
                if requests == 0 {
                    break;
                }
                // A request can outdate a plan, whose lease is then released in the background.
                self.fence_of(replica).released().await;
                self.pass(1).await;
            }
        };
        let hangs = tokio::select! {
            () = within("a replica works", steps) => false,
            () = self.hangs.notified() => true,
        };
        self.stage(|it| it.facts.is_incomparable |= hangs);
        let fence = self.fence_of(replica).clone();
        match end {
            _ if !hangs => self.schedulers[replica] = Some(scheduler),
            End::Crashes => {
                // While its lease has another owner, the dropped run can record nothing.
                let lease = self.lease(self.stage(|it| it.facts.runs.last().unwrap().tenant));
                let row = format!("WHERE lease_name = '{lease}'");
                let owner =
                    self.db.text(format!("SELECT owner_token FROM fenced_job_leases {row}"));
                let owner = owner.await.unwrap();
                let set =
                    |it: &str| format!("UPDATE fenced_job_leases SET owner_token = '{it}' {row}");
                beside(&mut scheduler, self.db.sql(set("none"))).await;
                drop(scheduler);
                fence.released().await;
                self.db.sql(set(&owner)).await;
            }
            End::ShutsDown => {
                tokio::join!(fence.shutdown(Duration::ZERO), async move { scheduler.step().await });
                self.replace_fence(replica).await;
            }
            End::IsPaused => {
                // Only a poll tells the run, because its renewal is far away.
                let admin = self.admin();
                beside(&mut scheduler, admin.pause_all("why")).await;
                // A poll from before the pause may still be in flight, and a step has only one.
                let limit = std::time::Duration::from_secs(2);
                let steps =
                    async { while tokio::time::timeout(limit, scheduler.step()).await.is_err() {} };
                within("the run stops", steps).await;
                admin.resume_all("why").await.unwrap();
            }
            End::IsCancelled => {
                let run = self.stage(|it| it.facts.runs.last().cloned()).unwrap();
                let cancel = async {
                    assert_eq!(self.cancel(run.tenant, &run.key).await, CancelOutcome::Revoked);
                };
                beside(&mut scheduler, cancel).await;
                drop(scheduler);
            }
            _ => {
                (self.generation, self.schedulers) = (self.generation + 1, Default::default());
                let now = self.now();
                self.stage(|it| it.facts.generations.push(now));
                self.stage(|it| it.generation = self.generation);
                let other = Box::pin(self.work((replica + 1) % REPLICAS, End::Succeeds));
                beside(&mut scheduler, other).await;
                drop(scheduler);
            }
        }
        within("leases are released", fence.released()).await;
    }
}
