//! A job is renamed and then edited, so its two names have different schedules.

use fence_runtime::{
    Stepped, Work,
    admin::{Health, Selector},
};
use fence_tests::{conformance, parked::HOUR, stepper::within};

use crate::{
    clock::Settable,
    service::{LEASE, Service, lease},
};

conformance! { on postgres, sqlite, mysql, mariadb:
    a_retry_runs_under_the_name_of_the_rollback,
    a_late_retirement_lists_nothing_that_is_billed,
    retiring_both_names_lists_what_is_due,
    a_rollback_of_both_releases_continues,
    a_rollback_under_run_leaves_no_gap,
    an_optional_former_name_does_not_hide_what_is_due,
    a_corrected_release_continues_after_a_rollback,
    both_releases_share_the_periods,
    a_name_that_loses_every_period_is_overdue,
    a_job_that_reuses_the_old_name_has_its_own_periods,
    a_job_that_takes_another_jobs_time_has_its_own_periods,
}

fn at(name: &str, hour: u32) -> Work {
    Work::cron(format!("0 {hour} * * *"), "UTC").catch_up(9).name(name)
}

/// After some hours, a new process has this job.
async fn deploy<D: Settable>(service: &mut Service<D>, hours: u32, work: Work) {
    service.wait(HOUR * hours).await;
    service.fence = service.db.builder(service.pool.clone()).build().await.unwrap();
    service.work(&work).await;
}

/// At 16:30 on 03-21, everything up to 15:00 is billed.
async fn renamed_and_edited<D: Settable>(db: D, retires: bool) -> Service<D> {
    let mut service = Service::new(db).await;
    for (hours, name) in [(0, "old"), (2, "old"), (0, "new")] {
        deploy(&mut service, hours, at(name, 2)).await;
    }
    if retires {
        service.admin.retire(&lease(), Some("old"), "renamed").await.unwrap();
    }
    for hours in [0, 38] {
        deploy(&mut service, hours, at("new", 15)).await;
    }
    assert_eq!(service.billed()[2..], ["03-20 15:00..03-21 15:00"]);
    service
}

/// The replicas work once an hour.
async fn run<D: Settable>(service: &Service<D>, hours: u32, replicas: &mut [Stepped<'_, D::Db>]) {
    for _ in 0..hours {
        service.wait(HOUR).await;
        for replica in &mut *replicas {
            within("the replica works", replica.step()).await;
        }
    }
}

async fn a_late_retirement_lists_nothing_that_is_billed<D: Settable>(db: D) {
    let service = renamed_and_edited(db, false).await;
    service.wait(HOUR * 12).await;
    service.admin.retire(&lease(), Some("old"), "renamed").await.unwrap();
    assert_eq!(service.listed().await, [""; 0]);
}

async fn retiring_both_names_lists_what_is_due<D: Settable>(db: D) {
    for names in [["old", "new"], ["new", "old"]] {
        let service = renamed_and_edited(db.another().await, false).await;
        service.wait(HOUR * 24).await;
        for name in names {
            service.admin.retire(&lease(), Some(name), "it has left").await.unwrap();
        }
        assert_eq!(service.listed().await, ["03-21 15:00..03-22 15:00 retired x1 0"]);
    }
}

async fn a_rollback_of_both_releases_continues<D: Settable>(db: D) {
    for retires_at_once in [true, false] {
        let mut service = renamed_and_edited(db.another().await, retires_at_once).await;
        if !retires_at_once {
            service.admin.retire(&lease(), Some("old"), "renamed").await.unwrap();
        }
        for hours in [0, 36] {
            deploy(&mut service, hours, at("old", 2)).await;
        }
        service.admin.retire(&lease(), Some("new"), "rolled back").await.unwrap();
        assert_eq!(service.billed(), ["03-21 15:00..03-23 02:00"]);
        assert_eq!(service.listed().await, [""; 0]);
    }
}

/// An external cron first calls the old name after the new one is retired.
async fn a_rollback_under_run_leaves_no_gap<D: Settable>(db: D) {
    let service = renamed_and_edited(db, true).await;
    service.admin.retire(&lease(), Some("new"), "rolled back").await.unwrap();
    let fence = service.db.builder(service.pool.clone()).build().await.unwrap();
    for hours in [10, 24] {
        service.wait(HOUR * hours).await;
        let run = fence.run(service.job(LEASE, at("old", 2))).await;
        assert_eq!(run.is_ok(), hours == 24, "{run:?}");
    }
    assert_eq!(service.billed(), ["03-21 15:00..03-23 02:00"]);
}

async fn an_optional_former_name_does_not_hide_what_is_due<D: Settable>(db: D) {
    let mut service = Service::new(db).await;
    for (hours, name, hour) in [(0, "old", 2), (2, "old", 2), (0, "new", 2), (0, "new", 15)] {
        deploy(&mut service, hours, at(name, hour).required(hour == 15)).await;
    }
    service.wait(HOUR * 13).await;
    service.admin.retire(&lease(), None, "it has left").await.unwrap();
    assert_eq!(service.listed().await, ["03-20 02:00..03-20 15:00 retired x1 0"]);
}

async fn a_corrected_release_continues_after_a_rollback<D: Settable>(db: D) {
    let mut service = renamed_and_edited(db, true).await;
    for (hours, name, hour) in [(0, "old", 2), (36, "old", 2), (0, "new", 16), (12, "new", 16)] {
        deploy(&mut service, hours, at(name, hour)).await;
    }
    assert_eq!(service.billed(), ["03-21 15:00..03-23 02:00", "03-23 02:00..03-23 16:00"]);
}

/// The first period is in a range, and the second has a row of its own.
async fn a_retry_runs_under_the_name_of_the_rollback<D: Settable>(db: D) {
    let mut service = renamed_and_edited(db, true).await;
    deploy(&mut service, 24 * 105, at("new", 15).catch_up(1)).await;
    deploy(&mut service, 0, at("old", 2)).await;
    service.admin.retire(&lease(), Some("new"), "rolled back").await.unwrap();
    assert_eq!(service.billed().len(), 2);
    for key in ["2027-03-23T15:00:00", "2027-04-02T15:00:00"] {
        service.admin.retry(&Selector::all().key(key), "missed", |_| ()).await.unwrap();
    }
    service.work(&at("old", 2)).await;
    assert_eq!(service.billed(), ["03-22 15:00..03-23 15:00", "04-01 15:00..04-02 15:00"]);
    assert_eq!(service.admin.unfinished(&Selector::all().into()).await.unwrap().total, 101);
}

async fn both_releases_share_the_periods<D: Settable>(db: D) {
    let service = renamed_and_edited(db, true).await;
    let fence = service.db.builder(service.pool.clone()).build().await.unwrap();
    let old = fence.scheduler().job(|| service.job(LEASE, at("old", 2)));
    let new = service.scheduler().job(|| service.job(LEASE, at("new", 15)));
    let mut replicas = [new.stepped(), old.stepped()];
    run(&service, 24, &mut replicas).await;
    run(&service, 36, &mut replicas[1..]).await;
    assert_eq!(service.billed(), ["03-21 15:00..03-22 15:00", "03-22 15:00..03-24 02:00"]);
}

/// The names may be two jobs, which cannot be told from a rollback that never ends.
async fn a_name_that_loses_every_period_is_overdue<D: Settable>(db: D) {
    let service = renamed_and_edited(db, true).await;
    let builder = service.db.builder(service.pool.clone()).history(HOUR * 100);
    let fence = builder.build().await.unwrap();
    let old = fence.scheduler().job(|| service.job(LEASE, at("old", 2)));
    let new = service.scheduler().job(|| service.job(LEASE, at("new", 15)));
    run(&service, 72, &mut [new.stepped(), old.stepped()]).await;
    assert_eq!(service.billed().len(), 3);
    assert_eq!(service.status(LEASE).await.0, Health::Overdue);
    let history = service.admin.history(&Default::default()).await.unwrap();
    assert!(format!("{history:?}").contains("the job `new` has completed this period"));
}

async fn a_job_that_reuses_the_old_name_has_its_own_periods<D: Settable>(db: D) {
    let service = renamed_and_edited(db, true).await;
    let both = service.scheduler().job(|| service.job(LEASE, at("new", 15)));
    let both = both.job(|| service.job(LEASE, at("old", 2)));
    run(&service, 24, &mut [both.stepped()]).await;
    assert_eq!(service.billed(), ["03-21 02:00..03-22 02:00", "03-21 15:00..03-22 15:00"]);
}

/// They are in two services, so no process shows that they are two jobs.
async fn a_job_that_takes_another_jobs_time_has_its_own_periods<D: Settable>(db: D) {
    let mut service = Service::new(db).await;
    let before = [(0, "a", 2), (2, "a", 2), (0, "b", 2), (0, "a", 15)];
    for (hours, name, hour) in
        before.into_iter().chain([(13, "a", 15), (11, "b", 2), (13, "a", 15)])
    {
        deploy(&mut service, hours, at(name, hour)).await;
    }
    assert_eq!(service.billed()[2..], ["03-20 02:00..03-21 02:00", "03-20 15:00..03-21 15:00"]);
}
