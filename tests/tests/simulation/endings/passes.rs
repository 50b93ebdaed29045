//! `run_due`. Its tests with concurrent processes need a real clock, and are in `databases`.

use fence_runtime::{
    DueRuns, ErrorKind,
    admin::{Health, Selector},
};
use fence_tests::{
    conformance,
    parked::HOUR,
    servers::{SqliteDb, TestDb},
    stepper::Gate,
};

use super::{Reply::*, *};
use crate::service::{DAY, billing, daily, lease};

conformance! { on postgres, sqlite, mysql, mariadb: it_catches_up_and_carries_out_requests }

mod logic {
    use super::*;
    conformance! { on sqlite:
        each_unit_gets_one_attempt_and_no_backoff_is_awaited,
        it_ends_although_a_job_outlasts_its_period,
        it_catches_up_although_polls_set_its_clock_back,
        it_catches_up_although_its_clock_is_behind,
        a_retry_goes_before_a_period_that_ends_during_the_call,
        a_request_whose_lease_stays_held_is_counted,
        only_a_long_outage_ends_it,
        paused_and_invalid_jobs_do_not_hold_it_up,
        a_continuous_job_or_a_failed_list_is_an_error,
    }
}

fn counts(it: DueRuns) -> [u64; 5] {
    [it.succeeded, it.failed, it.postponed, it.given_up, it.rejected]
}

async fn it_catches_up_and_carries_out_requests<D: Settable>(db: D) {
    let mut service = Service::new(db).await;
    let invoke = async |service: &mut Service<D>, time| {
        service.wait(time).await;
        service.restart().await;
        let jobs = service.fence.scheduler().job(|| service.job(LEASE, billing().catch_up(2)));
        let counts = within("it ends", jobs.run_due()).await.unwrap();
        (counts.succeeded, counts.missed)
    };
    assert_eq!(invoke(&mut service, SECOND).await, (0, 0));
    assert_eq!(invoke(&mut service, DAY * 5).await, (3, 2));
    assert_eq!(service.billed()[2], "03-23 02:00..03-24 02:00");
    service.admin.rerun(&lease(), None, "2027-03-24", "why").await.unwrap();
    service.admin.retry(&Selector::all(), "why", |_| ()).await.unwrap();
    assert_eq!(invoke(&mut service, SECOND).await, (3, 0));
    assert_eq!(invoke(&mut service, SECOND).await, (0, 0));
    assert_eq!(service.status(LEASE).await.0, Health::Ok);
}

fn takes(service: &Arc<Service<SqliteDb>>, time: Duration) -> impl Future<Output = ()> + use<> {
    let service = service.clone();
    async move { service.wait(time).await }
}

async fn each_unit_gets_one_attempt_and_no_backoff_is_awaited(db: SqliteDb) {
    let service = &Arc::new(Service::new(db).await);
    let provider = &Provider::new(&[Fails, Throttles(SECOND), Refuses]);
    let work = &billing().catch_up(9).max_attempts(9).backoff(SECOND, SECOND);
    // Each run takes longer than the delays of the earlier ones.
    let slow = || provider.job::<SqliteDb>(LEASE, work, false).after(takes(service, MINUTE));
    let invoke = async || counts(service.fence.scheduler().job(slow).run_due().await.unwrap());
    invoke().await;
    service.wait(DAY * 4).await;
    assert_eq!(within("it ends", invoke()).await, [1, 2, 1, 1, 0]);
    service.wait(MINUTE).await;
    assert_eq!(within("it ends", invoke()).await, [2, 0, 0, 0, 0]);
}

/// The simulated clock stands still, so each poll sets the scheduler's estimate of it back.
async fn it_catches_up_although_polls_set_its_clock_back(db: SqliteDb) {
    let service = Service::new(db).await;
    let bill = |tenant: u32| service.job(&format!("t{tenant}"), billing().catch_up(9));
    for expected in [0, 40, 40, 40, 40, 40] {
        let jobs = service.fence.scheduler().poll_interval(Duration::from_millis(10));
        let jobs = jobs.each(async || anyhow::Ok(0..10), bill);
        assert_eq!(within("it ends", jobs.run_due()).await.unwrap().succeeded, expected);
        service.wait(DAY * 4).await;
    }
}

/// As after a slow poll, the plans read a later time than the scheduler estimates.
async fn it_catches_up_although_its_clock_is_behind(db: SqliteDb) {
    let (service, work) = (&Arc::new(Service::new(db).await), billing().catch_up(9));
    let slow = || service.job(LEASE, work.clone()).after(takes(service, MINUTE));
    for expected in [0, 4] {
        let jobs = service.fence.scheduler().job(slow);
        assert_eq!(within("it ends", jobs.run_due()).await.unwrap().succeeded, expected);
        service.wait(DAY * 4).await;
    }
}

async fn it_ends_although_a_job_outlasts_its_period(db: SqliteDb) {
    let (service, work) =
        (&Arc::new(Service::new(db).await), &Work::every(MINUTE, Duration::ZERO).catch_up(3));
    let slow = || service.job(LEASE, work.clone()).after(takes(service, HOUR));
    // Its poll tells it the time.
    let jobs = service.fence.scheduler().job(slow).poll_interval(Duration::from_millis(1));
    let succeeded = within("it ends", jobs.run_due()).await.unwrap().succeeded;
    assert!((1..=2).contains(&succeeded), "{succeeded}");
}

async fn a_retry_goes_before_a_period_that_ends_during_the_call(db: SqliteDb) {
    let (service, provider) = (&Arc::new(Service::new(db).await), &Provider::new(&[Fails, Fails]));
    let work = &billing().catch_up(9).max_attempts(9);
    for (before, duration) in [(SECOND, Duration::ZERO), (DAY * 2, Duration::ZERO), (HOUR, DAY)] {
        service.wait(before).await;
        let job = || provider.job::<SqliteDb>(LEASE, work, false).after(takes(service, duration));
        within("it ends", service.fence.scheduler().job(job).run_due()).await.unwrap();
    }
    assert_eq!(provider.calls()[..4], [1, 1, 2, 2]);
}

/// A job that waits at the gate.
fn parked<D: Settable>(gate: &Gate) -> Bill<D> {
    let gate = gate.clone();
    job(LEASE, |_| {
        Box::pin(async move {
            gate.stop().await;
            Ok(())
        })
    })
}

async fn a_request_whose_lease_stays_held_is_counted<D: Settable>(db: D) {
    let (service, gate, work) = (Service::new(db).await, Gate::new("other work"), daily());
    service.work(&work).await;
    service.admin.trigger(&lease(), None, "why").await.unwrap();
    let holder = service.fence.start(parked::<D>(&gate).work(payout())).await.unwrap();
    let jobs = service.fence.scheduler().job(|| service.job(LEASE, work.clone()));
    let ran = within("it ends", jobs.poll_interval(Duration::from_millis(5)).run_due()).await;
    assert_eq!(ran.map(|it| (it.succeeded, it.contended)).unwrap(), (0, 1));
    gate.open();
    holder.await.unwrap();
}

async fn only_a_long_outage_ends_it(db: SqliteDb) {
    // A second is 10 polls of 100 ms, or far more than 60 of 1 ms.
    for (poll, is_ok) in [(100, true), (1, false)] {
        let (service, gate) = (Service::new(db.another().await).await, Gate::new("the run"));
        let jobs = service.fence.scheduler().job(|| parked::<SqliteDb>(&gate).work(payout()));
        let outage = async {
            gate.reached().await;
            service.db.sql("ALTER TABLE fenced_job_work RENAME TO hidden").await;
            tokio::time::sleep(SECOND).await;
            if is_ok {
                service.db.sql("ALTER TABLE hidden RENAME TO fenced_job_work").await;
            }
            gate.open();
        };
        let pass = within("it ends", jobs.poll_interval(Duration::from_millis(poll)).run_due());
        let (ran, ()) = tokio::join!(pass, outage);
        assert_eq!(ran.is_ok(), is_ok, "{ran:?}");
    }
}

async fn paused_and_invalid_jobs_do_not_hold_it_up<D: Settable>(db: D) {
    let service = Service::new(db).await;
    service.fence.admin().pause_unknown_lease(&"lease".parse().unwrap(), "why").await.unwrap();
    service.admin.pause_unknown_job("job", "why").await.unwrap();
    let job = |name: &'static str| {
        let job = service.job(name, Work::every(DAY, Duration::ZERO).name(name));
        match name {
            "zone" => job.work(Work::cron("@daily", "Mars/Gale").name(name)),
            "ttl" => job.ttl(Duration::ZERO),
            _ => job,
        }
    };
    let names = async || anyhow::Ok(["lease", "job", "zone", "ttl", "valid"]);
    let ran = within("it ends", service.fence.scheduler().each(names, job).run_due()).await;
    assert_eq!(counts(ran.unwrap()), [1, 0, 0, 0, 2]);
    for lease in ["zone", "ttl"] {
        assert!(service.status(lease).await.1.starts_with("rejected"), "{lease}");
    }
}

async fn a_continuous_job_or_a_failed_list_is_an_error<D: Settable>(db: D) {
    let (service, provider) = (Service::new(db).await, Provider::default());
    let pay = || provider.job::<D>(LEASE, &payout(), false);
    let relay = service.fence.scheduler().job(pay).continuous(|| service.job("a", Work::unnamed()));
    assert_eq!(relay.run_due().await.unwrap_err().kind(), ErrorKind::Config);
    assert_eq!(provider.calls().len(), 0);

    let broken = async || Err::<[(); 0], _>("no such table");
    let jobs = service.fence.scheduler().each(broken, |()| pay()).job(pay);
    let error = jobs.run_due().await.unwrap_err().to_string();
    assert_eq!((&*error, provider.calls().len()), ("list 1 could not be loaded: no such table", 1));

    service.fence.shutdown(Duration::ZERO).await;
    let error = service.fence.scheduler().job(pay).run_due().await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::ShuttingDown);
}
