//! Jobs that should always run.

use std::time::Duration;

use fence_runtime::{
    Fence, Work,
    admin::{Health, Selector},
};
use fence_tests::{app::eventually, conformance, jobs::job, parked::HOUR, stepper::within};
use tokio::sync::{mpsc, oneshot};

use crate::{
    clock::Settable,
    service::{Bill, DAY, LEASE, Service, daily, lease},
};

conformance! { on postgres, sqlite, mysql, mariadb:
    it_runs_on_one_replica_and_is_handed_over,
    a_crash_loop_backs_off_and_becomes_overdue,
    a_looping_job_recovers_under_repeat,
    it_replaces_no_schedule_and_has_no_work_key,
}

const SECOND: Duration = Duration::from_secs(1);

/// Each run sends its replica's name, and the means to make it fail.
type Runs = mpsc::UnboundedSender<(&'static str, oneshot::Sender<()>)>;

fn relay<D: Settable>(replica: &'static str, runs: Runs) -> Bill<D> {
    let job = job(LEASE, move |ctx| {
        Box::pin(async move {
            let (fail, fails) = oneshot::channel();
            runs.send((replica, fail)).unwrap();
            tokio::select! {
                _ = fails => anyhow::bail!("the broker is gone"),
                () = ctx.stopping() => Ok(()),
            }
        })
    });
    job.work(Work::unnamed().name("relay"))
}

async fn replica<D: Settable>(
    service: &Service<D>,
    name: &'static str,
    runs: &Runs,
) -> Fence<D::Db> {
    let fence = service.db.builder(service.pool.clone()).default_ttl(DAY).build().await.unwrap();
    let (runs, plain) = (runs.clone(), || {
        fence_tests::jobs::token_of("other").work(Work::every(HOUR, Duration::ZERO))
    });
    let scheduler =
        fence.scheduler().concurrency(1).continuous(move || relay::<D>(name, runs.clone()));
    scheduler.job(plain).poll_interval(Duration::from_millis(20)).spawn();
    fence
}

async fn it_runs_on_one_replica_and_is_handed_over<D: Settable>(db: D) {
    let (service, (runs, mut started)) = (Service::new(db).await, mpsc::unbounded_channel());
    let health = async || service.status(LEASE).await.0;
    let a = replica(&service, "a", &runs).await;
    let (_, fail) = within("it starts", started.recv()).await.unwrap();
    // It holds no slot, and never counts as hung.
    service.wait(HOUR * 13).await;
    let done = "SELECT count(*) FROM fenced_job_done WHERE work_key LIKE '%T13:%'";
    eventually("the other job runs", async || service.db.int(done).await == 1).await;
    assert_eq!(health().await, Health::Running);
    let job = service.admin.jobs(&Selector::all().job("relay")).await.unwrap().jobs.remove(0);
    assert_eq!((job.running, job.next_run), (1, None));
    let error = service.admin.trigger(&lease(), None, "why").await.unwrap_err().to_string();
    assert!(error.contains("is running") && error.contains("fence revoke"), "{error}");

    // After a long run it restarts at once, and after a short one with a delay.
    drop(fail);
    drop(within("it restarts", started.recv()).await);
    eventually("it has failed", async || health().await == Health::Failing).await;
    service.wait(SECOND).await;
    let _running = within("it restarts again", started.recv()).await;
    assert_eq!(health().await, Health::Running);

    let b = replica(&service, "b", &runs).await;
    service.wait(HOUR).await;
    assert!(a.shutdown(DAY).await.is_empty());
    let (name, _running) = within("it is handed over", started.recv()).await.unwrap();
    assert_eq!((name, health().await), ("b", Health::Running));
    service.wait(HOUR).await;
    b.shutdown(DAY).await;
    assert_eq!((health().await, started.len()), (Health::Ok, 0));
    service.wait(HOUR / 6).await;
    let down = "not started: no replica runs the continuous job".to_owned();
    assert_eq!(service.status(LEASE).await, (Health::Overdue, down));
    service.admin.retire(&lease(), None, "it was removed").await.unwrap();
    assert_eq!(health().await, Health::Ok);
}

async fn a_crash_loop_backs_off_and_becomes_overdue<D: Settable>(db: D) {
    let service = Service::new(db).await;
    service.fail(Some("no broker"));
    let mut replica =
        service.scheduler().continuous(|| service.job(LEASE, Work::unnamed())).stepped();
    let mut seen = Vec::new();
    for seconds in [0, 0, 1, 1, 1, 100, 100, 100] {
        service.wait(SECOND * seconds).await;
        replica.step().await;
        let attempts = service.db.int("SELECT attempts FROM fenced_job_work").await;
        seen.push(format!("{attempts} {}", service.status(LEASE).await.0));
    }
    let failing = [1, 1, 2, 2, 3, 4, 5].map(|attempts| format!("{attempts} failing"));
    assert_eq!(seen, [&failing[..], &["6 overdue".to_owned()]].concat());
    assert_eq!(service.status(LEASE).await.1, "not started: it keeps failing");

    // A job that returns at once does not spin.
    service.fail(None);
    service.wait(HOUR).await;
    let token = service.db.fence_token(LEASE).await;
    within("it rests", replica.step()).await;
    assert_eq!(
        (service.db.fence_token(LEASE).await, service.status(LEASE).await.0),
        (token + 1, Health::Ok)
    );
}

async fn a_looping_job_recovers_under_repeat<D: Settable>(db: D) {
    let (service, (runs, mut started)) = (Service::new(db).await, mpsc::unbounded_channel());
    let job = move || relay::<D>("a", runs.clone()).ttl(DAY).renew(Duration::from_millis(50));
    tokio::spawn(service.fence.repeat(SECOND, job));
    drop(within("it starts", started.recv()).await);
    let _running = within("it restarts", started.recv()).await;
    assert_eq!(service.status(LEASE).await.0, Health::Failing);
    service.wait(SECOND * 10).await;
    eventually("it is running", async || service.status(LEASE).await.0 == Health::Running).await;
    service.fence.shutdown(DAY).await;
}

async fn it_replaces_no_schedule_and_has_no_work_key<D: Settable>(db: D) {
    let service = Service::new(db).await;
    let step = async |lease: &str, work: Work| {
        service.scheduler().continuous(|| service.job(lease, work.clone())).stepped().step().await;
    };
    step("once", Work::once("a")).await;
    assert!(service.status("once").await.1.contains("never done or given up"));

    service.work(&daily()).await;
    step(LEASE, Work::unnamed()).await;
    assert_eq!(service.db.fence_token(LEASE).await, 1);
    service.admin.retire(&lease(), None, "why").await.unwrap();
    step(LEASE, Work::unnamed()).await;
    assert_eq!(service.db.fence_token(LEASE).await, 2);
}
