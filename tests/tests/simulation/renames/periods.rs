//! Periods tile across renames, edits and rollbacks. No `retire` is needed, and one does no harm.

use fence_runtime::{
    Stepped,
    admin::{Health, Selector},
};
use fence_tests::{conformance, parked::HOUR, stepper::within};

use super::{at, deploy, nightly, units};
use crate::{
    clock::Settable,
    service::{DAY, LEASE, Service, lease},
};

conformance! { on postgres, sqlite, mysql, mariadb:
    a_rollback_across_a_rename_and_an_edit_continues,
    a_late_retirement_lists_nothing_that_is_billed,
    retiring_both_names_lists_what_is_due,
    a_rollback_under_run_leaves_no_gap,
    an_optional_former_name_does_not_hide_what_is_due,
    a_corrected_release_continues_after_a_rollback,
    a_retry_runs_under_the_name_of_the_rollback,
    both_releases_share_the_periods,
    a_name_that_loses_every_period_is_a_conflict,
    missed_periods_are_listed_once,
    retiring_the_old_name_leaves_no_gap,
    retiring_the_lease_lists_what_is_due_once,
    a_success_needs_no_completion_record,
    a_success_since_the_retirement_leaves_no_gap,
}

/// At 16:30 on 03-21, everything up to 15:00 is billed.
async fn renamed_and_edited<D: Settable>(db: D) -> Service<D> {
    let mut service = Service::new(db).await;
    for (hours, name) in [(0, "old"), (2, "old"), (0, "new")] {
        deploy(&mut service, hours, at(name, 2)).await;
    }
    for hours in [0, 38] {
        deploy(&mut service, hours, at("new", 15)).await;
    }
    assert_eq!(service.billed()[2..], ["03-20 15:00..03-21 15:00"]);
    service
}

async fn work_hourly<D: Settable>(service: &Service<D>, hours: u32, replicas: &mut [Stepped<'_>]) {
    for _ in 0..hours {
        service.wait(HOUR).await;
        for replica in &mut *replicas {
            within("the replica works", replica.step()).await;
        }
    }
}

async fn a_rollback_across_a_rename_and_an_edit_continues<D: Settable>(db: D) {
    for retires in [false, true] {
        let mut service = renamed_and_edited(db.another().await).await;
        for hours in [0, 36] {
            deploy(&mut service, hours, at("old", 2)).await;
            if retires {
                assert_eq!(service.retire_name("new").await, 0);
            }
        }
        assert_eq!(service.billed(), ["03-21 15:00..03-23 02:00"]);
        assert_eq!((units(&service).await, service.status(LEASE).await.0), (0, Health::Ok));
    }
}

async fn a_late_retirement_lists_nothing_that_is_billed<D: Settable>(db: D) {
    let service = renamed_and_edited(db).await;
    service.wait(HOUR * 12).await;
    service.retire_name("old").await;
    assert_eq!(service.listed().await, [""; 0]);
}

async fn retiring_both_names_lists_what_is_due<D: Settable>(db: D) {
    for names in [["old", "new"], ["new", "old"]] {
        let service = renamed_and_edited(db.another().await).await;
        service.wait(HOUR * 24).await;
        for name in names {
            service.admin.retire(&lease(), Some(name), "it has left").await.unwrap();
        }
        assert_eq!(service.listed().await, ["03-21 15:00..03-22 15:00 retired x1 0"]);
    }
}

/// An external cron first calls the old name after the new one is retired.
async fn a_rollback_under_run_leaves_no_gap<D: Settable>(db: D) {
    let service = renamed_and_edited(db).await;
    service.retire_name("new").await;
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
    let mut service = renamed_and_edited(db).await;
    for (hours, name, hour) in [(0, "old", 2), (36, "old", 2), (0, "new", 16), (12, "new", 16)] {
        deploy(&mut service, hours, at(name, hour)).await;
    }
    assert_eq!(service.billed(), ["03-21 15:00..03-23 02:00", "03-23 02:00..03-23 16:00"]);
}

/// The first period is in a range, and the second has a row of its own.
async fn a_retry_runs_under_the_name_of_the_rollback<D: Settable>(db: D) {
    let mut service = renamed_and_edited(db).await;
    deploy(&mut service, 24 * 105, at("new", 15).catch_up(1)).await;
    deploy(&mut service, 0, at("old", 2)).await;
    assert_eq!(service.billed().len(), 2);
    for key in ["2027-03-23T15:00:00", "2027-04-02T15:00:00"] {
        service.admin.retry(&Selector::all().key(key), "missed", |_| ()).await.unwrap();
    }
    service.work(&at("old", 2)).await;
    assert_eq!(service.billed(), ["03-22 15:00..03-23 15:00", "04-01 15:00..04-02 15:00"]);
    assert_eq!(service.admin.unfinished(&Selector::all().into()).await.unwrap().total, 101);
}

async fn both_releases_share_the_periods<D: Settable>(db: D) {
    let service = renamed_and_edited(db).await;
    let fence = service.db.builder(service.pool.clone()).build().await.unwrap();
    let old = fence.scheduler().job(|| service.job(LEASE, at("old", 2)));
    let new = service.scheduler().job(|| service.job(LEASE, at("new", 15)));
    let mut replicas = [new.stepped(), old.stepped()];
    work_hourly(&service, 24, &mut replicas).await;
    work_hourly(&service, 36, &mut replicas[1..]).await;
    assert_eq!(service.billed(), ["03-21 15:00..03-22 15:00", "03-22 15:00..03-24 02:00"]);
}

async fn a_name_that_loses_every_period_is_a_conflict<D: Settable>(db: D) {
    let service = renamed_and_edited(db).await;
    let fence = service.db.builder(service.pool.clone()).build().await.unwrap();
    let old = fence.scheduler().reload_interval(std::time::Duration::ZERO);
    let old = old.job(|| service.job(LEASE, at("old", 2)));
    let new = service.scheduler().job(|| service.job(LEASE, at("new", 15)));
    work_hourly(&service, 72, &mut [new.stepped(), old.stepped()]).await;
    assert_eq!((service.billed().len(), service.status(LEASE).await.0), (3, Health::Overdue));
    assert!(service.status(LEASE).await.1.starts_with("conflict"));
}

async fn missed_periods_are_listed_once<D: Settable>(db: D) {
    let mut service = Service::new(db).await;
    for (days, name) in [(0, "old"), (1, "old"), (400, "new")] {
        deploy(&mut service, 24 * days, nightly(name)).await;
    }
    service.retire_name("old").await;
    // Once the completion records are pruned, they hide no row.
    service.db.sql("DELETE FROM fenced_job_done").await;
    assert_eq!((service.billed().len(), units(&service).await), (3, 398));
}

async fn retiring_the_old_name_leaves_no_gap<D: Settable>(db: D) {
    let mut service = Service::new(db).await;
    deploy(&mut service, 0, nightly("a")).await;
    deploy(&mut service, 24, nightly("a")).await;
    service.retire_name("a").await;
    service.restart().await;
    service.wait(DAY).await;
    service.fence.run(service.job(LEASE, nightly("b"))).await.unwrap();
    deploy(&mut service, 24, nightly("c")).await;
    assert_eq!(service.billed().len(), 3);
}

async fn retiring_the_lease_lists_what_is_due_once<D: Settable>(db: D) {
    let mut service = Service::new(db).await;
    for (days, name) in [(0, "old"), (1, "old"), (1, "new")] {
        deploy(&mut service, 24 * days, nightly(name)).await;
    }
    service.wait(DAY).await;
    service.admin.retire(&lease(), None, "the tenant has left").await.unwrap();
    assert_eq!(service.listed().await, ["03-21 02:00..03-22 02:00 retired x1 0"]);
}

async fn a_success_needs_no_completion_record<D: Settable>(db: D) {
    let mut service = Service::new(db).await;
    deploy(&mut service, 0, nightly("old")).await;
    service.wait(DAY).await;
    service.fence.run(service.job(LEASE, nightly("old"))).await.unwrap();
    service.db.sql("DELETE FROM fenced_job_done").await;
    deploy(&mut service, 0, nightly("new")).await;
    assert_eq!(service.billed().len(), 1);
}

async fn a_success_since_the_retirement_leaves_no_gap<D: Settable>(db: D) {
    let mut service = Service::new(db).await;
    service.fail(Some("down"));
    for hours in [0, 6] {
        deploy(&mut service, hours, at("old", 5)).await;
    }
    service.retire_name("old").await;
    service.fail(None);
    service.restart().await;
    service.wait(DAY / 24).await;
    service.fence.run(service.job(LEASE, at("new", 5))).await.unwrap();
    deploy(&mut service, 24, at("new", 5)).await;
    assert_eq!(service.billed(), ["03-19 05:00..03-20 05:00", "03-20 05:00..03-21 05:00"]);
}
