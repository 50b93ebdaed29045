//! Two jobs of one scheduler cannot both have their lease. The one that was added first runs.

use std::{
    future::ready,
    sync::{
        Mutex,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    time::{Duration, Instant},
};

use fence_runtime::{Work, fenced_job};
use fence_tests::{
    conformance,
    jobs::{Job, job},
    parked::HOUR,
    servers::{TestDb, sqlite},
    stepper::within,
};
use tokio::sync::{Notify, mpsc};

use crate::{
    clock::Settable,
    service::{DAY, Service},
};

conformance! { on postgres, sqlite, mysql, mariadb:
    the_first_job_runs_on_every_replica,
    the_first_job_takes_over_when_its_list_loads,
    the_first_item_of_a_list_runs,
    a_scheduler_waits_for_an_earlier_list_at_its_start,
}

/// The path of a job's function, and its options.
type Function = (&'static str, Work);

const TENANTS: [&str; 3] = ["t1", "t2", "t3"];

/// Each pair has the same name, the same work keys, or a common time.
fn clashes() -> [[Function; 2]; 4] {
    let every = |period| Work::every(period, Duration::ZERO).required(false);
    let cron = |times| Work::cron(times, "UTC").required(false);
    [
        [("sessions::cleanup", every(DAY)), ("uploads::cleanup", every(HOUR))],
        [("sessions::cleanup", every(DAY)), ("uploads::cleanup", every(DAY))],
        [("sessions", every(DAY)), ("uploads", every(DAY))],
        [("sessions", cron("0 0 * * *")), ("uploads", cron("0 * * * *"))],
    ]
}

/// The paths of the jobs that have run.
#[derive(Default)]
struct Runs(Mutex<Vec<&'static str>>);

impl Runs {
    fn job<D: TestDb>(&self, lease: &str, function: &Function) -> Job<'_, D::Db, (), String> {
        let (path, work) = function.clone();
        let body = job(lease, move |_| {
            self.0.lock().unwrap().push(path);
            Box::pin(ready(Ok(())))
        });
        body.path(path).work(work)
    }

    fn take(&self) -> Vec<&'static str> {
        std::mem::take(&mut self.0.lock().unwrap())
    }
}

async fn the_first_job_runs_on_every_replica<D: Settable>(db: D) {
    for [first, second] in clashes() {
        let mut service = Service::new(db.another().await).await;
        let runs = Runs::default();
        for _ in 0..3 {
            service.restart().await;
            let slower_list = async || {
                tokio::task::yield_now().await;
                anyhow::Ok(TENANTS)
            };
            let scheduler = service.scheduler().each(slower_list, |it| runs.job::<D>(it, &first));
            let list = || ready(anyhow::Ok(TENANTS));
            let mut replica = scheduler.each(list, |it| runs.job::<D>(it, &second)).stepped();
            for _ in 0..2 {
                replica.step().await;
                service.fence.released().await;
                service.wait(DAY).await;
            }
        }
        let runs = runs.take();
        assert!(runs.len() >= 15 && runs.iter().all(|it| *it == first.0), "{runs:?}");
        let jobs = service.admin.lease(&"t1".parse().unwrap()).await.unwrap().unwrap().jobs;
        let mut causes = jobs.iter().flat_map(|job| &job.cause);
        assert!(causes.any(|cause| cause.starts_with("rejected")), "{jobs:?}");
    }
}

async fn the_first_job_takes_over_when_its_list_loads<D: Settable>(db: D) {
    for [first, second] in clashes() {
        let service = Service::new(db.another().await).await;
        let (runs, is_up) = (Runs::default(), AtomicBool::new(false));
        let list = || ready(if is_up.load(SeqCst) { Ok(["t1"]) } else { Err("it is down") });
        let scheduler = service.scheduler().each(list, |it| runs.job::<D>(it, &first));
        let mut replica = scheduler.job(|| runs.job::<D>("t1", &second)).stepped();
        replica.step().await;
        service.fence.released().await;
        runs.take();

        is_up.store(true, SeqCst);
        for _ in 0..3 {
            service.wait(DAY).await;
            replica.step().await;
            service.fence.released().await;
        }
        let runs = runs.take();
        assert!(runs.len() >= 2 && runs.iter().all(|it| *it == first.0), "{runs:?}");
    }
}

async fn the_first_item_of_a_list_runs<D: Settable>(db: D) {
    for pair in clashes() {
        let service = Service::new(db.another().await).await;
        let runs = Runs::default();
        let items = Mutex::new(vec![1]);
        let list = || ready(anyhow::Ok(items.lock().unwrap().clone()));
        let scheduler = service.scheduler().each(list, |it: usize| runs.job::<D>("t1", &pair[it]));
        let mut replica = scheduler.stepped();
        replica.step().await;
        service.fence.released().await;
        runs.take();

        items.lock().unwrap().insert(0, 0);
        for _ in 0..3 {
            service.wait(DAY).await;
            replica.step().await;
            service.fence.released().await;
        }
        let runs = runs.take();
        assert!(runs.len() >= 2 && runs.iter().all(|it| *it == pair[0].0), "{runs:?}");
    }
}

/// The first list loads only after the second one.
async fn a_scheduler_waits_for_an_earlier_list_at_its_start<D: Settable>(db: D) {
    let fence = db.fence().await;
    let (ran, mut runs) = mpsc::unbounded_channel();
    let cleanup = |path: &'static str| {
        let ran = ran.clone();
        let body = job("t1", move |_| Box::pin(ready(ran.send(path))));
        body.path(path).work(Work::every(DAY, Duration::ZERO).required(false))
    };
    let has_second_loaded = Notify::new();
    let first_list = async || {
        has_second_loaded.notified().await;
        anyhow::Ok([()])
    };
    let second_list = async || {
        has_second_loaded.notify_one();
        anyhow::Ok([()])
    };
    let scheduler = fence.scheduler().each(first_list, |()| cleanup("sessions::cleanup"));
    let scheduler = scheduler.each(second_list, |()| cleanup("uploads::cleanup"));
    let (_, first_run) = tokio::join!(scheduler.run(), async {
        let first_run = within("a job runs", runs.recv()).await;
        fence.shutdown(HOUR).await;
        first_run
    });
    assert_eq!(first_run, Some("sessions::cleanup"));
}

/// The scheduler waits up to 5 s for the slow list, which loads only after the first job has run.
#[tokio::test]
async fn a_slow_list_does_not_delay_the_jobs_before_it() {
    let db = sqlite().await;
    let fence = db.fence().await;
    let (ran, mut runs) = mpsc::unbounded_channel();
    let sweep = |lease: &str| {
        let (ran, name) = (ran.clone(), lease.to_owned());
        let body = job(lease, move |_| Box::pin(ready(ran.send(name))));
        body.work(Work::every(DAY, Duration::ZERO).required(false))
    };
    let has_first_run = Notify::new();
    let slow_list = async || {
        has_first_run.notified().await;
        anyhow::Ok(["slow"])
    };
    let scheduler = fence.scheduler().job(|| sweep("first"));
    let scheduler = scheduler.each(slow_list, sweep).job(|| sweep("last"));
    let started = Instant::now();
    let (_, waited) = tokio::join!(scheduler.run(), async {
        assert_eq!(within("a job runs", runs.recv()).await.unwrap(), "first");
        let waited = started.elapsed();
        has_first_run.notify_one();
        for _ in 0..2 {
            within("the other jobs run", runs.recv()).await;
        }
        fence.shutdown(HOUR).await;
        waited
    });
    assert!(waited < Duration::from_secs(5), "it has waited for the slow list");
}

#[fenced_job(lease = "payouts", once = "payout:{id}")]
async fn pay(_ctx: &fence_runtime::FenceCtx<sqlx::Sqlite>, id: u32) -> anyhow::Result<()> {
    anyhow::ensure!(id > 0);
    Ok(())
}

#[fenced_job(lease = "payouts", once = "payout:{id}")]
async fn refund(_ctx: &fence_runtime::FenceCtx<sqlx::Sqlite>, id: u32) -> anyhow::Result<()> {
    anyhow::bail!("payout {id} was refunded")
}

#[tokio::test]
async fn of_two_jobs_with_one_key_template_or_two_lease_types_the_first_runs() {
    for _ in 0..8 {
        let db = sqlite().await;
        let fence = db.fence().await;
        let other_type = || {
            let body = job("payouts", |_| Box::pin(ready(Err::<(), _>("another type"))));
            body.work(Work::once("other"))
        };
        let scheduler = fence.scheduler().each(async || anyhow::Ok([1]), pay);
        let scheduler = scheduler.each(async || anyhow::Ok([2]), refund).job(other_type);
        let runs = scheduler.run_due().await.unwrap();
        assert_eq!((runs.succeeded, runs.failed, runs.rejected), (1, 0, 2));
    }
}
