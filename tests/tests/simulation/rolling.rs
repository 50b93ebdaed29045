//! The last act of an old replica can be to store its schedule again.

use std::{
    sync::atomic::{AtomicU32, Ordering::SeqCst},
    time::Duration,
};

use fence_runtime::{Stepped, Work, admin::Health};
use fence_tests::{app::eventually, conformance, parked::HOUR, stepper::within};

use crate::{
    clock::Settable,
    service::{DAY, LEASE, Service, lease},
    world::{START, seconds},
};

conformance! { on postgres, sqlite, mysql, mariadb:
    the_newer_schedule_is_restored,
    a_stopped_replicas_schedule_makes_nothing_due,
    a_withdrawn_canarys_schedule_makes_nothing_due,
    outdated_replicas_do_not_wake_each_other,
    a_due_job_does_not_store_its_settings_before_it_starts,
    replicas_with_different_settings_bill_every_period,
    a_new_name_continues_the_newer_schedule,
    a_new_name_does_not_wait_for_the_outdated_zone,
    a_zone_further_west_shows_its_next_run,
}

const NEWER: &str = "0 12 * * * UTC";

fn bill(name: &str, cron: &str) -> Work {
    Work::cron(cron, "UTC").name(name).required(true).max_attempts(1)
}

async fn step<D: Settable>(service: &Service<D>, replica: &mut Stepped<'_>) {
    service.wait(Duration::from_secs(1)).await;
    within("the replica works", replica.step()).await;
    service.fence.released().await;
}

/// They start in this order.
async fn replicas<D: Settable, const N: usize>(
    service: &Service<D>,
    works: [Work; N],
) -> [Stepped<'_>; N] {
    let start = |work: Work| service.scheduler().job(move || service.job(LEASE, work.clone()));
    let mut replicas = works.map(|work| start(work).stepped());
    for replica in &mut replicas {
        step(service, replica).await;
    }
    replicas
}

/// At 01:30, the hourly replica has billed 01:00 and has stopped. Returns the daily one.
async fn deploy<D: Settable>(service: &Service<D>) -> Stepped<'_> {
    let works = ["0 * * * *", "0 12 * * *"].map(|cron| bill("old", cron));
    let [mut old, new] = replicas(service, works).await;
    service.wait(HOUR).await;
    step(service, &mut old).await;
    assert_eq!(service.billed(), ["03-20 00:00..03-20 01:00"]);
    new
}

/// Settings that differ from `bill("old", "0 2 * * *")`, and are due at 02:00 too.
fn rivals() -> [Work; 3] {
    let renamed = bill("new", "0 2 * * *").renamed_from("old");
    [renamed, bill("old", "0 2 * * *").required(false), bill("old", "0 2 1-31 * *")]
}

/// A fence that has both names would take them for two jobs.
async fn start_process<D: Settable>(service: &Service<D>, work: Work) -> Stepped<'_> {
    let fence = service.db.builder(service.pool.clone()).default_ttl(DAY).build().await.unwrap();
    let mut replica = fence.scheduler().job(move || service.job(LEASE, work.clone())).stepped();
    step(service, &mut replica).await;
    replica
}

/// Such a write makes the other replica's plan outdated. If both did that, neither would start.
async fn a_due_job_does_not_store_its_settings_before_it_starts<D: Settable>(db: D) {
    let own = bill("old", "0 2 * * *");
    let mut counts = Vec::new();
    for rival in [own.clone()].into_iter().chain(rivals()) {
        let service = Service::new(db.another().await).await;
        // The scheduler makes the job anew for each plan.
        let plans = AtomicU32::new(0);
        let scheduler = service.scheduler().job(|| {
            plans.fetch_add(1, SeqCst);
            service.job(LEASE, own.clone())
        });
        let mut replica = scheduler.stepped();
        step(&service, &mut replica).await;
        start_process(&service, rival).await;
        service.wait(HOUR * 2).await;
        plans.store(0, SeqCst);
        step(&service, &mut replica).await;
        assert_eq!(service.billed(), ["03-19 02:00..03-20 02:00"]);
        counts.push(plans.load(SeqCst));
    }
    assert_eq!(counts, [counts[0]; 4]);
}

/// Both plan at the same time. Whichever wins, the period must start without a delay.
async fn replicas_with_different_settings_bill_every_period<D: Settable>(db: D) {
    for rival in rivals() {
        let service = Service::new(db.another().await).await;
        let mut old = start_process(&service, bill("old", "0 2 * * *")).await;
        let mut new = start_process(&service, rival).await;
        for day in 0..10 {
            service.wait(DAY).await;
            within("both work", async { tokio::join!(old.step(), new.step()) }).await;
            assert_eq!(service.billed().len(), 1, "day {day}");
            eventually("the lease is free", async || {
                let report = service.admin.lease(&lease()).await.unwrap().unwrap();
                report.lease.unwrap().remaining.is_none()
            })
            .await;
        }
    }
}

async fn the_newer_schedule_is_restored<D: Settable>(db: D) {
    let service = Service::new(db).await;
    step(&service, &mut deploy(&service).await).await;
    let job = service.admin.lease(&lease()).await.unwrap().unwrap().jobs.remove(0);
    assert_eq!(job.schedule.unwrap(), NEWER);
}

async fn a_stopped_replicas_schedule_makes_nothing_due<D: Settable>(db: D) {
    let service = Service::new(db).await;
    let mut new = deploy(&service).await;
    service.wait(HOUR * 11).await;
    step(&service, &mut new).await;
    assert_eq!(service.billed(), ["03-20 01:00..03-20 12:00"]);
    assert_eq!(service.listed().await, [""; 0]);
}

async fn a_withdrawn_canarys_schedule_makes_nothing_due<D: Settable>(db: D) {
    let service = Service::new(db).await;
    let [mut old] = replicas(&service, [bill("old", "0 12 * * *")]).await;
    service.work(&bill("old", "0 * * * *")).await;
    service.wait(HOUR * 12).await;
    step(&service, &mut old).await;
    assert_eq!(service.billed(), ["03-19 12:00..03-20 12:00"]);
    assert_eq!(service.listed().await, [""; 0]);
}

async fn outdated_replicas_do_not_wake_each_other<D: Settable>(db: D) {
    let service = Service::new(db).await;
    let works = ["0 * * * *", "0 12 * * *", "0 18 * * *"].map(|cron| bill("old", cron));
    let [mut first, mut second, _] = replicas(&service, works).await;
    service.wait(HOUR).await;
    let mut versions = Vec::new();
    for _ in 0..3 {
        step(&service, &mut first).await;
        step(&service, &mut second).await;
        versions.push(service.db.int("SELECT version FROM fenced_job_schedules").await);
    }
    assert_eq!(versions[1], versions[2]);
}

async fn a_new_name_does_not_wait_for_the_outdated_zone<D: Settable>(db: D) {
    let mut service = Service::new(db).await;
    let hourly = |name: &str, zone| Work::cron("0 * * * *", zone).name(name);
    let works = ["America/New_York", "UTC"].map(|zone| hourly("old", zone));
    let [mut old, mut new] = replicas(&service, works).await;
    service.wait(HOUR).await;
    step(&service, &mut new).await;
    step(&service, &mut old).await;
    drop((old, new));
    service.restart().await;
    service.wait(HOUR).await;
    service.work(&hourly("new", "UTC")).await;
    assert_eq!(service.billed(), ["03-20 00:00..03-20 01:00", "03-20 01:00..03-20 02:00"]);
}

async fn a_new_name_continues_the_newer_schedule<D: Settable>(db: D) {
    let mut service = Service::new(db).await;
    drop(deploy(&service).await);
    service.restart().await;
    let work = bill("new", "0 12 * * *");
    service.work(&work).await;
    service.wait(HOUR * 11).await;
    service.admin.retire(&lease(), Some("old"), "renamed").await.unwrap();
    assert_eq!(service.listed().await, [""; 0]);
    for _ in 0..2 {
        service.work(&work).await;
        service.wait(DAY).await;
    }
    assert_eq!(service.billed(), ["03-20 01:00..03-20 12:00", "03-20 12:00..03-21 12:00"]);
}

/// The keys up to 02:00 are used, and New York reaches that time four hours later.
async fn a_zone_further_west_shows_its_next_run<D: Settable>(db: D) {
    let mut service = Service::new(db).await;
    service.fence = service.db.builder(service.pool.clone()).history(DAY).build().await.unwrap();
    for (hours, zone) in [(0, "UTC"), (2, "UTC"), (0, "America/New_York"), (4, "America/New_York")]
    {
        service.wait(HOUR * hours).await;
        service.work(&Work::cron("0 * * * *", zone).name("bill")).await;
        if zone != "UTC" {
            let next_run = seconds(service.summary().await.next_run.unwrap());
            assert_eq!((next_run - START) / 60, 390);
            assert_eq!(service.status(LEASE).await.0, Health::Ok);
        }
    }
    let history = service.admin.history(&Default::default()).await.unwrap().entries;
    let mut details = history.iter().filter_map(|it| it.detail.as_ref());
    assert!(details.any(|it| it.ends_with("continues with 2027-03-20T03:00:00")), "{history:#?}");
}
