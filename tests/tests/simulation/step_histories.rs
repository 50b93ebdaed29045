//! Random mixes of steps with schedules, lists, requests, renames and pruning. Between two ends of
//! a unit of work its debit runs once, and work that has debited is never forgotten.

use std::{
    collections::BTreeSet,
    future::ready,
    sync::{Arc, Mutex},
    time::Duration,
};

use fence_runtime::{
    Fence, Work,
    admin::{Selector, UnfinishedQuery},
};
use fence_tests::{conformance, jobs::job, parked::HOUR};

use crate::{
    clock::Settable,
    service::{Bill, DAY, Service},
    steps::{End, RECORDS},
};

conformance! { on sqlite, postgres, mysql, mariadb: random_histories_debit_once }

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
    Retry,
    Dismiss,
    Retire,
    Rename,
    Prune,
}

#[derive(Default)]
struct Book {
    debited: BTreeSet<String>,
    dismissed: BTreeSet<String>,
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
    renames: u32,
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
                note(&|it| it.dismissed.contains(&key), "ran after its dismissal");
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
        job.work((self.options)(match item {
            Some(item) => Work::once(format!("item:{item}")).name(format!("pay{}", self.renames)),
            None => Work::cron(self.cron, "UTC").name(format!("sync{}", self.renames)),
        }))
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
            Op::Wait(time) => service.wait(time).await,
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
                reopen(&format!("item:{item}"));
                let _ = self.fence.run(self.job(Some(item), end)).await;
            }
            Op::List(item, is_listed) => self.listed[item] = is_listed,
            Op::Edit(cron) => self.cron = cron,
            Op::Trigger => {
                let job = format!("sync{}", self.renames);
                let _ =
                    admin.trigger(lease, Some(&job), "why").await.map(|it| reopen(&it.work_key));
            }
            Op::Rerun(nth) => {
                let key = self.book.lock().unwrap().periods.iter().nth_back(nth).cloned();
                let job = format!("sync{}", self.renames);
                let request = admin.rerun(lease, Some(&job), &key.unwrap_or_default(), "why").await;
                let _ = request.map(|it| reopen(&it.work_key));
            }
            Op::Retry => drop(admin.retry(&all, "why", |_| ()).await.unwrap()),
            Op::Dismiss => {
                let listed = self.listed().await;
                admin.dismiss_selected(&all, "why", |_| ()).await.unwrap();
                let kept = self.keys("SELECT work_key FROM fenced_job_steps").await;
                let requested = self.keys("SELECT work_key FROM fenced_job_requests").await;
                let mut book = self.book.lock().unwrap();
                for key in listed.difference(&kept) {
                    if book.debited.remove(key) && !requested.contains(key) {
                        book.dismissed.insert(key.clone());
                    }
                }
            }
            Op::Retire => admin.retire(lease, None, "why").await.unwrap(),
            Op::Rename => {
                self.renames += 1;
                self.fence = deploy(service, self.has_history).await;
                self.apply_boxed(Op::Work(End::FailsWithoutSteps)).await;
                let former = Selector::all().job(format!("sync{}", self.renames - 1));
                admin.retire_selected(&former, "renamed", |_| ()).await.unwrap();
            }
            Op::Prune => self.fence.prune().await.unwrap(),
        }
    }

    async fn apply_boxed(&mut self, op: Op) {
        Box::pin(self.apply(op)).await;
    }
}

async fn deploy<D: Settable>(service: &Service<D>, has_history: bool) -> Fence<D::Db> {
    let builder = service.db.builder(service.pool.clone()).default_ttl(DAY);
    if has_history { builder.history(DAY) } else { builder }.build().await.unwrap()
}

/// A history draws only a few kinds besides waits and runs, so that those often meet.
fn random_ops(rng: &mut fastrand::Rng) -> Vec<Op> {
    let kinds = Vec::from_iter((0..rng.u8(3..8)).map(|_| rng.u8(13..24)));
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
        22 => Op::Rename,
        _ => Op::Prune,
    }
}

async fn random_histories_debit_once<D: Settable>(db: D) {
    let (service, mut rng) = (&Service::new(db).await, fence_tests::seeded_rng());
    let options: [fn(Work) -> Work; 3] =
        [|it| it, |it| it.max_attempts(1), |it| it.max_attempts(2).required(false)];
    let mut debits = 0;
    for round in 0..fence_tests::rounds().div_ceil(if D::NAME == "sqlite" { 1 } else { 10 }) {
        let tables = ["leases", "done", "state", "requests", "history", "steps"];
        service.db.sql(tables.map(|it| format!("DELETE FROM fenced_job_{it};")).concat()).await;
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
            renames: 0,
        };
        let mut ops = vec![Op::Work(End::Fails), Op::Wait(DAY)];
        ops.extend(random_ops(&mut rng));
        ops.extend([Op::Wait(DAY * 2), Op::Work(End::FailsWithoutSteps), Op::Wait(HOUR * 2)]);
        for op in &ops {
            play.apply(*op).await;
        }
        let context = format!("history {has_history}, options {option}, after {ops:?}");
        let (listed, debited) = (play.listed().await, play.book.lock().unwrap().debited.clone());
        assert!(
            debited.is_subset(&listed),
            "{debited:?} are debited, {listed:?} listed; {context}"
        );
        for op in [Op::Dismiss, Op::Prune] {
            play.apply(op).await;
        }
        assert_eq!(play.book.lock().unwrap().faults, [""; 0], "{context}");
        assert_eq!(service.db.int(RECORDS).await, 0, "{context}");
        debits += play.book.lock().unwrap().debits;
    }
    assert!(debits > 0);
}
