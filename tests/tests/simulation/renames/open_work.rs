//! Attempts, steps, dismissals and pauses belong to the lease or the row, so a rename keeps them.

use fence_runtime::{
    RunError, Work,
    admin::{Health, Selector},
};
use fence_tests::{conformance, parked::HOUR};

use super::{at, deploy, nightly, units};
use crate::{
    clock::Settable,
    service::{DAY, LEASE, REQUESTS, Service, daily, lease},
    steps::{Debits, End, RECORDS},
};

conformance! { on postgres, sqlite, mysql, mariadb:
    given_up_once_work_stays_given_up,
    a_period_that_run_retries_gets_the_new_name,
    a_pause_of_either_name_holds,
    renamed_from_keeps_the_pause_of_a_job_without_a_schedule,
    a_dismissal_by_one_name_cancels_a_request_by_the_other,
    a_dismissal_holds_for_a_release_with_more_attempts,
    a_dismissal_outlasts_a_rename,
    a_dismissal_outlasts_an_edit_and_then_a_rename,
    a_dismissal_holds_for_a_name_that_returns_with_another_schedule,
    a_dismissal_holds_after_failures_under_both_names,
    a_dismissed_period_stays_dismissed,
    a_job_that_never_succeeded_leaves_no_gap,
    the_new_name_reruns_a_period_of_the_old_names_range,
    a_dismissed_period_keeps_its_length,
    a_failing_period_keeps_its_length,
    an_edit_just_before_leaves_no_gap,
    every_failing_period_is_retried,
    an_outdated_period_keeps_its_attempts,
    an_absence_before_an_edit_is_not_billed,
}

async fn given_up_once_work_stays_given_up<D: Settable>(db: D) {
    let (service, debits) = (Service::new(db).await, Debits::default());
    let pay = |name| Work::once("payout").name(name).max_attempts(1);
    debits.work(&service, &pay("old"), End::Fails).await;
    service.wait(DAY).await;
    debits.work(&service, &pay("new"), End::Succeeds).await;
    assert_eq!(service.listed().await, ["payout given_up x1 1 failed: closed"]);
    // A retry continues after the old name's step.
    service.admin.retry(&Selector::all(), "why", |_| ()).await.unwrap();
    debits.work(&service, &pay("new"), End::Succeeds).await;
    assert_eq!((debits.take().len(), service.status(LEASE).await.0), (1, Health::Ok));
}

async fn a_pause_of_either_name_holds<D: Settable>(db: D) {
    let mut service = Service::new(db).await;
    deploy(&mut service, 0, at("old", 2)).await;
    for (paused, runs) in [("old", "new"), ("new", "old")] {
        service.admin.pause_job(paused, "wrong prices").await.unwrap();
        deploy(&mut service, 24, at(runs, 2)).await;
        let run = service.fence.run(service.job(LEASE, at(runs, 2))).await;
        assert!(matches!(run, Err(RunError::Paused(_))), "{run:?}");
        assert_eq!((service.billed().len(), service.status(LEASE).await.0), (0, Health::Paused));
        service.admin.resume_job(paused, "why").await.unwrap();
        deploy(&mut service, 0, at(runs, 2)).await;
        assert_eq!(service.billed().len(), 1);
    }
}

async fn renamed_from_keeps_the_pause_of_a_job_without_a_schedule<D: Settable>(db: D) {
    let service = Service::new(db).await;
    service.admin.pause_unknown_job("old", "wrong prices").await.unwrap();
    for work in [Work::once("payout"), Work::unnamed()] {
        let run = service.fence.run(service.job(LEASE, work.name("new").renamed_from("old"))).await;
        assert!(matches!(run, Err(RunError::Paused(_))), "{run:?}");
    }
}

async fn a_dismissal_by_one_name_cancels_a_request_by_the_other<D: Settable>(db: D) {
    let (service, debits, lease) = (Service::new(db).await, Debits::default(), &lease());
    let [old, new] = ["old", "new"].map(|it| daily().name(it).max_attempts(1));
    let key = "2027-03-20T02:00:00";
    for _ in 0..2 {
        for work in [&old, &new] {
            debits.work(&service, work, End::SucceedsWithoutSteps).await;
        }
        service.wait(HOUR * 2).await;
    }
    service.admin.rerun(lease, Some("old"), key, "why").await.unwrap();
    debits.work(&service, &old, End::Fails).await;
    service.admin.rerun(lease, Some("new"), key, "why").await.unwrap();
    assert_eq!(service.admin.dismiss(lease, Some("old"), None, "why").await.unwrap(), 1);
    assert_eq!(service.db.int(REQUESTS).await, 0);
    debits.work(&service, &new, End::Succeeds).await;
    assert_eq!((debits.take(), service.db.int(RECORDS).await), (vec![key.to_owned()], 1));
}

/// The new name has attempts left, and the second time also another schedule.
async fn a_dismissal_holds_for_a_release_with_more_attempts<D: Settable>(db: D) {
    for (hour, later) in [(2, &[][..]), (23, &["03-21 02:00..03-21 23:00"])] {
        let mut service = Service::new(db.another().await).await;
        for (hours, name) in [(0, "old"), (24, "old"), (0, "new")] {
            deploy(&mut service, hours, nightly(name)).await;
        }
        service.fail(Some("down"));
        deploy(&mut service, 24, nightly("new")).await;
        service.admin.dismiss(&lease(), Some("old"), Some("2027-03-21"), "by hand").await.unwrap();
        service.fail(None);
        deploy(&mut service, 1, at("new", hour).max_attempts(2)).await;
        assert_eq!(service.billed()[1..], *later);
        assert_eq!(service.status(LEASE).await.0, Health::Ok);
    }
}

async fn a_dismissal_outlasts_a_rename<D: Settable>(db: D) {
    let (service, debits) = (Service::new(db).await, Debits::default());
    for (number, work) in [Work::once("pay"), daily()].into_iter().enumerate() {
        let [old, new] =
            ["old", "new"].map(|it| work.clone().name(format!("{it}{number}")).max_attempts(1));
        debits.work(&service, &old, End::Fails).await;
        service.wait(DAY).await;
        debits.work(&service, &old, End::Fails).await;
        assert_eq!(service.admin.dismiss(&lease(), None, None, "why").await.unwrap(), 1);
        let new = if number == 0 { new } else { new.starts("2027-03-21") };
        debits.work(&service, &new, End::Succeeds).await;
        assert_eq!(debits.take().len(), 1);
    }
}

async fn a_dismissal_outlasts_an_edit_and_then_a_rename<D: Settable>(db: D) {
    for is_required in [false, true] {
        let (service, debits) = (Service::new(db.another().await).await, Debits::default());
        let job = |cron, name| Work::cron(cron, "UTC").name(name).required(is_required);
        let old = job("0 2 * * *", "old").starts("2027-03-19").max_attempts(1);
        debits.work(&service, &old, End::SucceedsWithoutSteps).await;
        service.wait(DAY).await;
        debits.work(&service, &old, End::Fails).await;
        assert_eq!(service.admin.dismiss(&lease(), None, None, "why").await.unwrap(), 1);
        for name in ["old", "new"] {
            debits.work(&service, &job("0 2 * 1-6 *", name), End::Succeeds).await;
        }
        assert_eq!(debits.take(), ["2027-03-20T02:00:00"]);
    }
}

async fn a_dismissal_holds_for_a_name_that_returns_with_another_schedule<D: Settable>(db: D) {
    let (service, debits) = (Service::new(db).await, Debits::default());
    for end in [End::SucceedsWithoutSteps, End::Fails] {
        debits.work(&service, &daily().name("old").starts("2027-03-19"), end).await;
        service.wait(DAY).await;
    }
    service.rewind(DAY).await;
    debits.work(&service, &daily().name("new"), End::FailsWithoutSteps).await;
    service.admin.retire(&lease(), None, "why").await.unwrap();
    assert_eq!(service.admin.dismiss(&lease(), None, None, "why").await.unwrap(), 1);
    service.wait(HOUR * 2).await;
    debits.work(&service, &Work::cron("0 23 * * *", "UTC").name("new"), End::Succeeds).await;
    assert_eq!(debits.take(), ["2027-03-20T02:00:00"]);
}

async fn a_dismissal_holds_after_failures_under_both_names<D: Settable>(db: D) {
    let (service, debits) = (Service::new(db).await, Debits::default());
    let named = |name| Work::once("pay").required(false).name(name);
    for (name, end) in [("old", End::Fails), ("new", End::FailsWithoutSteps)] {
        debits.work(&service, &named(name), end).await;
        service.wait(HOUR).await;
    }
    service.admin.retire(&lease(), None, "why").await.unwrap();
    assert_eq!(service.listed().await, ["pay not_retried x1 2 failed: closed"]);
    assert_eq!(service.admin.dismiss(&lease(), None, None, "why").await.unwrap(), 1);
    debits.work(&service, &named("new"), End::Succeeds).await;
    assert_eq!((debits.take().len(), service.db.int(RECORDS).await), (1, 1));
}

async fn a_dismissed_period_stays_dismissed<D: Settable>(db: D) {
    let mut service = Service::new(db).await;
    deploy(&mut service, 0, nightly("old")).await;
    deploy(&mut service, 24, nightly("old")).await;
    // The second time, the rename is rolled back.
    for (days, before, after) in [(1, "old", "new"), (1, "new", "old"), (300, "old", "new")] {
        service.fail(Some("down"));
        deploy(&mut service, 24 * days, nightly(before)).await;
        let count = service.admin.dismiss(&lease(), None, None, "by hand").await.unwrap();
        service.fail(None);
        deploy(&mut service, 0, nightly(after)).await;
        assert_eq!((count, units(&service).await), (days.into(), 0));
    }
    deploy(&mut service, 24, nightly("new")).await;
    assert_eq!(service.billed(), ["03-19 02:00..03-20 02:00", "01-16 02:00..01-17 02:00"]);
}

/// No completion record tells the new name where to continue.
async fn a_job_that_never_succeeded_leaves_no_gap<D: Settable>(db: D) {
    let mut service = Service::new(db).await;
    service.fail(Some("down"));
    for (days, name) in [(0, "old"), (1, "old"), (0, "new")] {
        deploy(&mut service, 24 * days, nightly(name)).await;
    }
    service.retire_name("old").await;
    service.fail(None);
    for _ in 0..2 {
        service.work(&Work::cron("0 5 * * *", "UTC").catch_up(1).name("new")).await;
        service.wait(DAY / 4).await;
    }
    assert_eq!(service.billed(), ["03-20 02:00..03-21 05:00"]);
    assert_eq!(units(&service).await, 1);
}

async fn the_new_name_reruns_a_period_of_the_old_names_range<D: Settable>(db: D) {
    let mut service = Service::new(db).await;
    deploy(&mut service, 0, nightly("old")).await;
    deploy(&mut service, 24, nightly("old")).await;
    service.fail(Some("down"));
    deploy(&mut service, 24 * 300, nightly("old")).await;
    service.fail(None);
    deploy(&mut service, 0, nightly("new")).await;
    assert_eq!((service.billed().len(), units(&service).await), (1, 300));
    service.admin.rerun(&lease(), Some("new"), "2027-04-02", "repaired").await.unwrap();
    deploy(&mut service, 0, nightly("new")).await;
    assert_eq!(service.billed(), ["04-01 02:00..04-02 02:00"]);
    assert_eq!(units(&service).await, 299);
}

/// A new process has the job under this name, at this hour of each day. At 05:00 its attempts are
/// unlimited, which also reopens a period that was given up.
async fn deploy_at<D: Settable>(service: &mut Service<D>, hours: u32, name: &str, hour: u32) {
    let work = at(name, hour).catch_up(3);
    deploy(service, hours, if hour == 5 { work } else { work.max_attempts(1) }).await;
}

/// At 07:30 on 03-20, `old` has failed once and has been moved to another hour.
async fn edited<D: Settable>(db: D, from: u32, to: u32) -> Service<D> {
    let mut service = Service::new(db).await;
    service.fail(Some("down"));
    for (hours, hour) in [(0, from), (6, from), (1, to)] {
        deploy_at(&mut service, hours, "old", hour).await;
    }
    service
}

async fn a_dismissed_period_keeps_its_length<D: Settable>(db: D) {
    let mut service = edited(db, 4, 2).await;
    deploy_at(&mut service, 24, "old", 2).await;
    assert_eq!(service.admin.dismiss(&lease(), None, None, "by hand").await.unwrap(), 2);
    service.fail(None);
    for hours in [0, 24] {
        deploy_at(&mut service, hours, "new", 2).await;
    }
    assert_eq!(service.billed(), ["03-21 02:00..03-22 02:00"]);
}

async fn a_failing_period_keeps_its_length<D: Settable>(db: D) {
    let mut service = edited(db, 2, 5).await;
    deploy_at(&mut service, 24, "old", 5).await;
    service.fail(None);
    deploy_at(&mut service, 1, "new", 5).await;
    assert_eq!(service.billed(), ["03-20 02:00..03-21 05:00", "03-19 02:00..03-20 02:00"]);
}

async fn an_edit_just_before_leaves_no_gap<D: Settable>(db: D) {
    let mut service = edited(db, 2, 5).await;
    service.fail(None);
    for hours in [1, 24] {
        deploy_at(&mut service, hours, "new", 5).await;
    }
    assert_eq!(service.billed(), ["03-19 02:00..03-20 02:00", "03-20 02:00..03-21 05:00"]);
}

async fn every_failing_period_is_retried<D: Settable>(db: D) {
    let mut service = Service::new(db).await;
    service.fail(Some("down"));
    for hours in [0, 6, 24] {
        deploy_at(&mut service, hours, "old", 5).await;
    }
    service.fail(None);
    deploy_at(&mut service, 1, "new", 5).await;
    assert_eq!(service.billed(), ["03-20 05:00..03-21 05:00", "03-19 05:00..03-20 05:00"]);
}

async fn an_outdated_period_keeps_its_attempts<D: Settable>(db: D) {
    let mut service = Service::new(db).await;
    service.fail(Some("down"));
    for hours in [0, 6, 24] {
        deploy_at(&mut service, hours, "old", 5).await;
    }
    service.fail(None);
    deploy_at(&mut service, 72, "new", 5).await;
    let listed = service.listed().await;
    let [only] = &listed[..] else { panic!("{listed:?}") };
    assert!(only.contains("given_up") && only.ends_with("failed: down"), "{only}");
}

async fn an_absence_before_an_edit_is_not_billed<D: Settable>(db: D) {
    let mut service = Service::new(db).await;
    service.fail(Some("down"));
    for hours in [0, 6] {
        deploy_at(&mut service, hours, "old", 2).await;
    }
    service.admin.retire(&lease(), None, "it has left").await.unwrap();
    service.fail(None);
    deploy_at(&mut service, 240, "old", 4).await;
    service.admin.retry(&Selector::all(), "why", |_| ()).await.unwrap();
    for (hours, name) in [(0, "old"), (0, "new"), (24, "new")] {
        deploy_at(&mut service, hours, name, 4).await;
    }
    assert_eq!(service.billed(), ["03-19 02:00..03-20 02:00", "03-30 04:00..03-31 04:00"]);
}

async fn a_period_that_run_retries_gets_the_new_name<D: Settable>(db: D) {
    let mut service = Service::new(db).await;
    service.fail(Some("down"));
    for name in ["bill", "charge"] {
        service.restart().await;
        let work = nightly(name).starts("2027-03-19").max_attempts(2);
        service.fence.run(service.job(LEASE, work)).await.unwrap_err();
    }
    let listed = service.admin.unfinished(&Default::default()).await.unwrap().work;
    assert_eq!(Vec::from_iter(listed.iter().map(|it| &*it.job)), ["charge"]);
}
