//! Random mixes of steps with schedules, lists, requests, renames, dismissals and pruning. A debit
//! repeats only after a success or `rerun_afresh`, and work that has debited is never forgotten.

use std::{
    collections::{BTreeMap, BTreeSet},
    future::ready,
    sync::{Arc, Mutex},
    time::Duration,
};

use fence_runtime::{
    ErrorKind, Fence, Work,
    admin::{Selector, UnfinishedQuery},
};
use fence_tests::{conformance, jobs::job, parked::HOUR};

use crate::{
    clock::Settable,
    service::{Bill, DAY, Service},
    steps::End,
    world::wipe,
};

conformance! { on sqlite, postgres, mysql, mariadb: random_histories_debit_once }

const RECORDED: &str = "SELECT work_key FROM fenced_job_steps";
const ROWS: &str = "SELECT work_key, state, cause, attempts, request_id FROM fenced_job_work";

#[derive(Clone, Copy, Debug)]
enum Op {
    Wait(Duration),
    Work(End),
    /// A request handler runs an item.
    Start(usize, End),
    List(usize, bool),
    Edit(&'static str),
    Trigger,
    /// Of the nth key that the schedule has run.
    Rerun(usize),
    /// Of the nth latest key that has run.
    RerunAfresh(usize),
    Retry,
    /// A retry with the key of the nth dismissed unit.
    Continue(usize),
    Dismiss,
    Retire,
    /// To release n, which names the earlier ones in `renamed_from`.
    Rename(u32),
    Prune,
}

#[derive(Default)]
struct Book {
    /// The keys that have a record.
    debited: BTreeSet<String>,
    /// With the time that has passed since.
    dismissed: BTreeMap<String, Duration>,
    keys: Vec<String>,
    periods: Vec<String>,
    faults: Vec<String>,
    debits: usize,
}

struct Play<'a, D: Settable> {
    service: &'a Service<D>,
    fence: Fence<D::Db>,
    has_history: bool,
    lease: String,
    book: Arc<Mutex<Book>>,
    options: fn(Work) -> Work,
    cron: &'static str,
    listed: [bool; 2],
    release: u32,
}

impl<D: Settable> Play<'_, D> {
    fn job(&self, item: Option<usize>, end: End) -> Bill<D> {
        let book = self.book.clone();
        let job = job(self.lease.clone(), move |ctx| {
            Box::pin(async move {
                let key = ctx.work_key().unwrap().to_owned();
                let note = |change: &dyn Fn(&mut Book) -> bool, fault: &str| {
                    let mut book = book.lock().unwrap();
                    let fault = change(&mut book).then(|| format!("{key} {fault}"));
                    book.faults.extend(fault);
                };
                note(&|it| it.dismissed.contains_key(&key), "ran after its dismissal");
                book.lock().unwrap().keys.push(key.clone());
                book.lock().unwrap().periods.extend(ctx.period().map(|_| key.clone()));
                if end == End::FailsWithoutSteps {
                    anyhow::bail!("closed");
                }
                if end != End::SucceedsWithoutSteps || ctx.rerun_id().is_some() {
                    let debit = ctx.step("debit", async |_| {
                        note(&|it| !it.debited.insert(key.clone()), "was debited twice");
                        book.lock().unwrap().debits += 1;
                        anyhow::Ok(())
                    });
                    debit.await?;
                    note(&|it| !it.debited.contains(&key), "has skipped its debit");
                }
                anyhow::ensure!(end != End::Fails, "closed");
                book.lock().unwrap().debited.remove(&key);
                Ok(())
            })
        });
        let (work, name) = match item {
            Some(item) => (Work::once(format!("item:{item}")), "pay"),
            None => (Work::cron(self.cron, "UTC"), "sync"),
        };
        let work =
            (0..self.release).fold(work, |work, it| work.renamed_from(format!("{name}{it}")));
        job.work((self.options)(work.name(format!("{name}{}", self.release))))
    }

    async fn keys(&self, sql: &str) -> BTreeSet<String> {
        self.service.db.sql(sql).await.values.into_iter().flatten().flatten().collect()
    }

    async fn listed(&self) -> BTreeSet<String> {
        let page = self.service.admin.unfinished(&UnfinishedQuery::new().limit(1000)).await;
        page.unwrap().work.into_iter().map(|it| it.work_key).collect()
    }

    async fn apply(&mut self, op: Op) {
        let (service, lease, all) = (self.service, &self.lease.parse().unwrap(), Selector::all());
        let admin = &service.admin;
        let reopen = |key: &str| self.book.lock().unwrap().dismissed.remove(key);
        service.wait(Duration::from_secs(1)).await;
        match op {
            Op::Wait(time) => {
                service.wait(time).await;
                self.book.lock().unwrap().dismissed.values_mut().for_each(|age| *age += time);
            }
            Op::Work(end) => {
                let items = Vec::from_iter((0..2).filter(|item| self.listed[*item]));
                let scheduler = self.fence.scheduler().concurrency(1).job(|| self.job(None, end));
                let list = move || ready(anyhow::Ok(items.clone()));
                let scheduler = scheduler.each(list, |item| self.job(Some(item), end));
                let mut replica = scheduler.poll_interval(Duration::from_millis(200)).stepped();
                for _ in 0..2 {
                    replica.step().await;
                    self.fence.released().await;
                    service.wait(Duration::from_secs(2)).await;
                }
            }
            Op::Start(item, end) => {
                // Dismissed work starts if it has no record. It stays dismissed if it fails before
                // it has committed a step.
                let key = format!("item:{item}");
                let has_record = || self.book.lock().unwrap().debited.contains(&key);
                let age = if has_record() { None } else { reopen(&key) };
                if self.fence.run(self.job(Some(item), end)).await.is_err() && !has_record() {
                    self.book.lock().unwrap().dismissed.extend(age.map(|age| (key, age)));
                }
            }
            Op::List(item, is_listed) => self.listed[item] = is_listed,
            Op::Edit(cron) => self.cron = cron,
            Op::Trigger | Op::Rerun(_) => {
                let request = match op {
                    Op::Rerun(nth) => {
                        let key = self.book.lock().unwrap().periods.iter().nth_back(nth).cloned();
                        admin.rerun(lease, Some("sync0"), &key.unwrap_or_default(), "why").await
                    }
                    _ => admin.trigger(lease, Some("sync0"), "why").await,
                };
                match request {
                    // Dismissed work with a record must not start, so it stays in the book.
                    Ok(it) if self.book.lock().unwrap().debited.contains(&it.work_key) => {}
                    Ok(it) => _ = reopen(&it.work_key),
                    Err(error) => assert_eq!(error.kind(), ErrorKind::Config, "{error}"),
                }
            }
            Op::RerunAfresh(nth) => {
                let key = self.book.lock().unwrap().keys.iter().nth_back(nth).cloned();
                match admin.rerun_afresh(lease, None, &key.unwrap_or_default(), "why").await {
                    Ok(request) => {
                        reopen(&request.work_key);
                        self.book.lock().unwrap().debited.remove(&request.work_key);
                    }
                    Err(error) => assert_eq!(error.kind(), ErrorKind::Config, "{error}"),
                }
            }
            Op::Retry => drop(admin.retry(&all, "why", |_| ()).await.unwrap()),
            Op::Continue(nth) => {
                let key = self.book.lock().unwrap().dismissed.keys().nth(nth).cloned();
                if let Some(key) = key {
                    let retried = admin.retry(&all.lease(lease).key(&key), "why", |_| ()).await;
                    if retried.is_ok_and(|it| it.requested > 0) {
                        reopen(&key);
                    }
                }
            }
            Op::Dismiss => {
                let listed = self.listed().await;
                admin.dismiss_selected(&all, "why", |_| ()).await.unwrap();
                let ages = listed.into_iter().map(|key| (key, Duration::ZERO));
                self.book.lock().unwrap().dismissed.extend(ages);
            }
            Op::Retire => admin.retire(lease, None, "why").await.unwrap(),
            Op::Rename(release) => {
                (self.release, self.fence) = (release, deploy(service, self.has_history).await);
            }
            Op::Prune => {
                self.fence.prune().await.unwrap();
                // The records of `once` work are kept for ever, and others for at least a week.
                let kept = self.keys(RECORDED).await;
                let Book { debited, dismissed, .. } = &mut *self.book.lock().unwrap();
                for (key, _) in dismissed.iter().filter(|it| *it.1 >= DAY * 7) {
                    if !key.starts_with("item:") && !kept.contains(key) {
                        debited.remove(key);
                    }
                }
            }
        }
    }
}

async fn deploy<D: Settable>(service: &Service<D>, has_history: bool) -> Fence<D::Db> {
    let builder = service.db.builder(service.pool.clone()).default_ttl(DAY);
    if has_history { builder.history(DAY) } else { builder }.build().await.unwrap()
}

/// A history draws only a few kinds besides waits and runs, so that those often meet.
fn random_ops(rng: &mut fastrand::Rng) -> Vec<Op> {
    let kinds = Vec::from_iter((0..rng.u8(3..8)).map(|_| rng.u8(13..26)));
    let op = |_| {
        let kind = if rng.bool() { rng.u8(..13) } else { *rng.choice(&kinds).unwrap() };
        random_op(rng, kind)
    };
    (0..20).map(op).collect()
}

fn random_op(rng: &mut fastrand::Rng, kind: u8) -> Op {
    use End::*;
    let end = rng
        .choice([Succeeds, Fails, Fails, Fails, SucceedsWithoutSteps, FailsWithoutSteps])
        .unwrap();
    match kind {
        0..6 => Op::Wait(rng.choice([HOUR / 6, HOUR * 2, DAY, DAY, DAY * 100]).unwrap()),
        6..13 => Op::Work(end),
        13 => Op::Start(rng.usize(..2), end),
        14 => Op::List(rng.usize(..2), rng.bool()),
        15 => Op::Edit(rng.choice(["0 2 * * *", "0 15 * * *"]).unwrap()),
        16 => Op::Trigger,
        17 => Op::Rerun(rng.usize(..3)),
        18 => Op::Retry,
        19 | 20 => Op::Dismiss,
        21 => Op::Retire,
        22 => Op::Rename(rng.u32(..3)),
        23 => Op::RerunAfresh(rng.usize(..4)),
        24 => Op::Continue(rng.usize(..3)),
        _ => Op::Prune,
    }
}

async fn random_histories_debit_once<D: Settable>(db: D) {
    let (service, mut rng) = (&Service::new(db).await, fence_tests::seeded_rng());
    let options: [fn(Work) -> Work; 3] =
        [|it| it, |it| it.max_attempts(1), |it| it.max_attempts(2).required(false)];
    let mut debits = 0;
    for round in 0..fence_tests::rounds().div_ceil(if D::NAME == "sqlite" { 1 } else { 10 }) {
        service.db.sql(wipe()).await;
        let (has_history, option) = (rng.bool(), rng.usize(..3));
        let fence = deploy(service, has_history).await;
        let (lease, book, options) = (format!("play{round}"), Arc::default(), options[option]);
        let mut play = Play {
            service,
            fence,
            has_history,
            lease,
            book,
            options,
            cron: "0 2 * * *",
            listed: [true; 2],
            release: 0,
        };
        let mut ops = vec![Op::Work(End::Fails), Op::Wait(DAY)];
        ops.extend(random_ops(&mut rng));
        // A job that finds its lease held by a request waits for a later poll, so one replica may
        // stop before it has given up a half-done period.
        let fails = Op::Work(End::FailsWithoutSteps);
        ops.extend([Op::Wait(DAY * 2), fails, fails, Op::Wait(HOUR * 2)]);
        for op in &ops {
            play.apply(*op).await;
        }
        let rows = service.db.sql(ROWS).await.values;
        let context = format!("history {has_history}, options {option}, after {ops:?}: {rows:?}");
        for op in [Op::Dismiss, Op::Prune] {
            play.apply(op).await;
        }
        let recorded = play.keys(RECORDED).await;
        let book = play.book.lock().unwrap();
        assert_eq!(book.faults, [""; 0], "{context}");
        let forgotten = book.debited.iter().find(|it| !book.dismissed.contains_key(*it));
        assert_eq!(forgotten, None, "it has debited, and was never listed; {context}");
        assert_eq!(recorded, book.debited, "{context}");
        debits += book.debits;
    }
    assert!(debits > 0);
}
