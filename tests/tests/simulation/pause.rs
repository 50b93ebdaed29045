//! The pause of a job on all its leases, and of everything.

use fence_runtime::{
    ErrorKind, RunError, Work,
    admin::{Health, HistoryOutcome, HistoryQuery, Selector, StatusQuery},
};
use fence_tests::{ReadLeases, conformance, jobs::job, log};

use crate::{
    clock::Settable,
    service::{Bill, DAY, LEASE, Service, bill, billing, lease},
};

conformance! { on postgres, sqlite, mysql, mariadb:
    the_acquire_checks_the_pause,
    a_batch_checks_a_pause_that_no_poll_has_seen,
    a_paused_job_is_reported_and_catches_up,
    a_pause_is_logged_once,
    a_paused_job_gives_up_its_turn,
    a_paused_job_lists_its_periods_as_they_pass,
    a_pause_hides_no_unfinished_once_work,
}

async fn the_acquire_checks_the_pause<D: Settable>(db: D) {
    let service = Service::new(db).await;
    let (admin, fence) = (&service.admin, &service.fence);
    let pause_of = async |lease: &str, work: Work| match fence.run(service.job(lease, work)).await {
        Err(RunError::Paused(error)) => error.to_string().rsplit(": ").next().map(str::to_owned),
        ran => ran.map(|_| None).unwrap(),
    };
    let plain = || Work::unnamed().name("größe");
    assert_eq!(pause_of("old", plain()).await, None);
    assert_eq!(admin.pause_job("größe", "why").await.unwrap_err().kind(), ErrorKind::Config);
    admin.pause_unknown_job("größe", "für alle").await.unwrap();
    let token = service.db.fence_token("old").await;
    for (lease, work) in
        [("old", plain()), ("new", plain()), ("old", Work::once("k").name("größe"))]
    {
        assert_eq!(pause_of(lease, work).await.as_deref(), Some("für alle"));
    }
    assert_eq!(service.db.fence_token("old").await, token);
    assert_eq!(pause_of("old", Work::unnamed().name("größer")).await, None);

    admin.pause_all("all").await.unwrap();
    fence.admin().pause_unknown_lease(&"old".parse().unwrap(), "own").await.unwrap();
    assert!(admin.resume_job("größe", "why").await.unwrap());
    assert!(!admin.resume_job("größe", "why").await.unwrap());
    assert_eq!(pause_of("new", plain()).await.as_deref(), Some("all"));
    assert!(admin.resume_all("why").await.unwrap());
    assert_eq!(pause_of("new", plain()).await, None);
    assert_eq!(pause_of("old", plain()).await.as_deref(), Some("own"));

    // The rules are no leases.
    let names =
        Vec::from_iter(fence.lease_statuses().await.unwrap().into_iter().map(|it| it.lease));
    assert_eq!(names, ["new", "old"]);
    assert_eq!(admin.counts(&StatusQuery::new()).await.unwrap().total, 2);
    let entries = admin.history(&HistoryQuery::new().job("größe")).await.unwrap().entries;
    let outcomes = Vec::from_iter(entries.iter().map(|it| it.outcome));
    assert_eq!(
        outcomes,
        [HistoryOutcome::Resumed, HistoryOutcome::Paused].repeat(2),
        "its own, and that of all"
    );
}

async fn a_batch_checks_a_pause_that_no_poll_has_seen<D: Settable>(db: D) {
    let service = Service::new(db).await;
    service.work_for(3, &billing()).await;
    service.wait(DAY).await;
    let pausing = |tenant: usize| -> Bill<D> {
        let admin = service.admin.clone();
        let job = job(format!("t{tenant}"), move |_| {
            Box::pin(async move { Ok(admin.pause_job("bill", "wrong prices").await?) })
        });
        job.work(billing())
    };
    let scheduler = service.scheduler().concurrency(1).each(async || anyhow::Ok(0..3), pausing);
    scheduler.stepped().step().await;
    assert_eq!(service.db.int("SELECT count(*) FROM fenced_job_done").await, 1);
}

async fn a_paused_job_is_reported_and_catches_up<D: Settable>(db: D) {
    let service = Service::after_outage(db).await;
    let (admin, all) = (&service.admin, StatusQuery::new());
    service.fence.run(service.job("other", Work::unnamed())).await.unwrap();
    admin.pause_job("bill", "wrong prices").await.unwrap();
    admin.retry(&bill().prefix("t0"), "it waits", |_| ()).await.unwrap();
    for _ in 0..2 {
        service.work_for(4, &billing()).await;
        service.wait(DAY).await;
    }
    assert_eq!(service.billed(), [""; 0]);
    let job = service.summary().await;
    assert_eq!((job.given_up, job.paused, job.with_pause, job.late), (3, 1, 4, 0));
    assert_eq!((job.pause.as_deref(), job.requests), (Some("wrong prices"), 2));
    let counts = admin.counts(&all).await.unwrap();
    assert_eq!((counts.paused, counts.with_pause, counts.ok), (1, 4, 1));
    let paused = admin.status(&all.clone().paused()).await.unwrap().leases;
    assert_eq!(Vec::from_iter(paused.iter().map(|it| it.job_pause.is_some())), [true; 4]);
    admin.pause_all("everything").await.unwrap();
    assert_eq!(admin.counts(&all).await.unwrap().with_pause, 5);
    assert_eq!(admin.jobs(&Selector::all()).await.unwrap().jobs[1].health, Health::Paused);

    admin.resume_all("why").await.unwrap();
    admin.resume_job("bill", "why").await.unwrap();
    service.work_for(4, &billing()).await;
    // The two retries, and the latest period of each tenant. The one before it is listed.
    assert_eq!(service.billed().len(), 2 + 4);
    assert_eq!(service.summary().await.unfinished, 4 + 4);
}

async fn a_pause_is_logged_once<D: Settable>(db: D) {
    let service = Service::new(db).await;
    let work = billing().name("logged once");
    let job = |tenant| service.job(&format!("t{tenant}"), work.clone());
    let mut replica = service.scheduler().each(async || anyhow::Ok(0..5), job).stepped();
    log::capture();
    replica.step().await;
    service.admin.pause_job("logged once", "why").await.unwrap();
    for _ in 0..3 {
        service.wait(DAY / 4).await;
        replica.step().await;
    }
    let lines =
        log::here().into_iter().map(|it| it.message).filter(|it| it.starts_with("not start"));
    assert_eq!(Vec::from_iter(lines), ["not starting a paused job"]);
    service.admin.resume_job("logged once", "why").await.unwrap();
    replica.step().await;
    assert_eq!(service.billed().len(), 5);
}

async fn a_paused_job_gives_up_its_turn<D: Settable>(db: D) {
    let service = Service::new(db).await;
    let other = Work::cron("0 3 * * *", "UTC").name("other");
    let jobs = service.fence.scheduler().job(|| service.job("a", billing()));
    let mut replica = jobs.job(|| service.job("a", other.clone())).stepped();
    replica.step().await;
    service.wait(DAY / 12).await;
    service.db.sql(format!("UPDATE fenced_job_leases SET leased_until = {}", D::UNEXPIRED)).await;
    replica.step().await;
    service.admin.pause_job("bill", "it waits for the lease").await.unwrap();
    service.db.expire("a").await;
    service.wait(DAY / 12).await;
    replica.step().await;
    assert_eq!(service.billed(), ["03-19 03:00..03-20 03:00"]);
}

async fn a_paused_job_lists_its_periods_as_they_pass<D: Settable>(db: D) {
    for is_whole_job in [true, false] {
        let service = Service::new(db.another().await).await;
        let mut replica = service.scheduler().job(|| service.job(LEASE, billing())).stepped();
        replica.step().await;
        match is_whole_job {
            true => service.admin.pause_job("bill", "why").await.unwrap(),
            false => service.admin.pause(&lease(), "why").await.unwrap(),
        }
        let missed =
            ["03-19 02:00..03-20 02:00 missed x1 0", "03-20 02:00..03-21 02:00 missed x1 0"];
        // The latest period can still run.
        for (count, health) in [(0, Health::Paused), (1, Health::GivenUp), (2, Health::GivenUp)] {
            service.wait(DAY).await;
            replica.step().await;
            assert_eq!(service.listed().await, missed[..count]);
            assert_eq!(service.status(LEASE).await.0, health);
        }
        assert_eq!(service.billed(), [""; 0]);
    }
}

async fn a_pause_hides_no_unfinished_once_work<D: Settable>(db: D) {
    let (service, work) = (Service::new(db).await, Work::once("payout").name("pay"));
    service.fail(Some("declined"));
    service.fence.run(service.job(LEASE, work.max_attempts(5))).await.unwrap_err();
    service.wait(DAY).await;
    service.admin.pause_job("pay", "why").await.unwrap();
    service.admin.pause(&lease(), "why").await.unwrap();
    assert_eq!(service.listed().await, ["payout not_retried x1 1 failed: declined"]);
    let counts = service.admin.counts(&StatusQuery::new()).await.unwrap();
    assert_eq!((counts.unfinished, counts.attention()), (1, 1));
    assert_eq!(service.admin.dismiss(&lease(), None, None, "why").await.unwrap(), 1);
    assert_eq!(service.status(LEASE).await.0, Health::Paused);
}
