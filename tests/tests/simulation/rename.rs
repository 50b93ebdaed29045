//! A required job gets another name, and keeps its lease and its schedule.

use std::time::Duration;

use fence_runtime::{
    Work,
    admin::{Health, Selector},
};
use fence_tests::conformance;

use crate::{
    clock::Settable,
    service::{LEASE, Service, daily, lease},
};

conformance! { on postgres, sqlite, mysql, mariadb:
    a_dismissed_period_stays_dismissed,
    a_period_is_listed_under_one_name,
    a_period_that_both_names_list_is_dismissed_once,
    a_retired_job_stays_retired,
    a_job_that_never_succeeded_leaves_no_gap,
    a_dismissed_period_keeps_its_length,
    a_failing_period_keeps_its_length,
    an_edit_just_before_leaves_no_gap,
    every_failing_period_is_retried,
    an_outdated_period_keeps_its_attempts,
    an_absence_before_an_edit_is_not_billed,
    retiring_both_names_loses_nothing,
    an_outdated_name_is_not_continued,
    another_jobs_success_does_not_end_an_absence,
    a_success_since_the_retirement_leaves_no_gap,
    an_absence_ends_with_the_new_names_rejection,
    a_move_to_another_jobs_time_is_no_rename,
    a_success_needs_no_completion_record,
    retiring_the_old_name_leaves_no_gap,
    a_retry_notices_a_dismissal_under_the_old_name,
    a_dismissal_under_the_old_name_outlasts_an_edit,
    the_new_name_reruns_a_period_of_the_old_names_range,
}

const DAY: Duration = Duration::from_hours(24);

fn bill(name: &str) -> Work {
    daily().catch_up(1).max_attempts(1).name(name)
}

/// After some days, a new process has the job under this name.
async fn deploy<D: Settable>(service: &mut Service<D>, days: u32, name: &str) {
    service.wait(DAY * days).await;
    service.fence = service.db.builder(service.pool.clone()).build().await.unwrap();
    service.work(&bill(name)).await;
}

async fn units<D: Settable>(service: &Service<D>) -> u64 {
    service.admin.unfinished(&Default::default()).await.unwrap().total
}

async fn a_dismissed_period_stays_dismissed<D: Settable>(db: D) {
    let mut service = Service::new(db).await;
    deploy(&mut service, 0, "old").await;
    deploy(&mut service, 1, "old").await;
    // The second time, the rename is rolled back.
    for (days, before, after) in [(1, "old", "new"), (1, "new", "old"), (300, "old", "new")] {
        service.fail(Some("down"));
        deploy(&mut service, days, before).await;
        let count = service.admin.dismiss(&lease(), None, None, "by hand").await.unwrap();
        service.fail(None);
        deploy(&mut service, 0, after).await;
        assert_eq!((count, units(&service).await), (days.into(), 0));
    }
    deploy(&mut service, 1, "new").await;
    assert_eq!(service.billed(), ["03-19 02:00..03-20 02:00", "01-16 02:00..01-17 02:00"]);
}

async fn a_period_is_listed_under_one_name<D: Settable>(db: D) {
    let mut service = Service::new(db).await;
    for (days, name) in [(0, "old"), (1, "old"), (400, "new")] {
        deploy(&mut service, days, name).await;
    }
    service.admin.retire(&lease(), Some("old"), "renamed").await.unwrap();
    // Once the completion records are pruned, they hide no row.
    service.db.sql("DELETE FROM fenced_job_done").await;
    assert_eq!((service.billed().len(), units(&service).await), (3, 398));
}

async fn a_period_that_both_names_list_is_dismissed_once<D: Settable>(db: D) {
    let mut service = Service::new(db).await;
    for (days, name) in [(0, "old"), (1, "old"), (0, "new")] {
        deploy(&mut service, days, name).await;
    }
    service.fail(Some("down"));
    service.wait(DAY).await;
    service.work(&bill("new").max_attempts(2)).await;
    service.admin.retire(&lease(), Some("old"), "renamed").await.unwrap();
    deploy(&mut service, 0, "new").await;
    assert_eq!(units(&service).await, 2);
    service.admin.dismiss(&lease(), None, Some("2027-03-21"), "by hand").await.unwrap();
    assert_eq!(service.status(LEASE).await.0, Health::Ok);
}

/// No completion record tells the new name where to continue.
async fn a_job_that_never_succeeded_leaves_no_gap<D: Settable>(db: D) {
    let mut service = Service::new(db).await;
    service.fail(Some("down"));
    for (days, name) in [(0, "old"), (1, "old"), (0, "new")] {
        deploy(&mut service, days, name).await;
    }
    service.admin.retire(&lease(), Some("old"), "renamed").await.unwrap();
    service.fail(None);
    for _ in 0..2 {
        service.work(&Work::cron("0 5 * * *", "UTC").catch_up(1).name("new")).await;
        service.wait(DAY / 4).await;
    }
    assert_eq!(service.billed(), ["03-20 02:00..03-21 05:00"]);
    assert_eq!(units(&service).await, 1);
}

/// A new process has the job under this name, at this hour of each day. At 05:00 its attempts are
/// unlimited, which also reopens a period that was given up.
async fn deploy_at<D: Settable>(service: &mut Service<D>, hours: u64, name: &str, hour: u32) {
    service.wait(Duration::from_hours(hours)).await;
    service.fence = service.db.builder(service.pool.clone()).build().await.unwrap();
    let work = Work::cron(format!("0 {hour} * * *"), "UTC").catch_up(3).name(name);
    service.work(&if hour == 5 { work } else { work.max_attempts(1) }).await;
}

/// At 06:30 on 03-20, `old` has failed once and has been moved to another hour.
async fn edited<D: Settable>(db: D, from: u32, to: u32) -> Service<D> {
    let mut service = Service::new(db).await;
    service.fail(Some("down"));
    for (hours, hour) in [(0, from), (6, from), (0, to)] {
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
    deploy_at(&mut service, 0, "new", 5).await;
    assert_eq!(service.billed(), ["03-20 02:00..03-21 05:00", "03-19 02:00..03-20 02:00"]);
}

async fn an_edit_just_before_leaves_no_gap<D: Settable>(db: D) {
    let mut service = edited(db, 2, 5).await;
    service.fail(None);
    for hours in [0, 24] {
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
    deploy_at(&mut service, 0, "new", 5).await;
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

async fn a_retired_job_stays_retired<D: Settable>(db: D) {
    // It returns under the new name, or shortly before the rename.
    for returns in ["new", "old"] {
        let mut service = Service::new(db.another().await).await;
        deploy(&mut service, 0, "old").await;
        deploy(&mut service, 1, "old").await;
        service.wait(DAY).await;
        service.admin.retire(&lease(), None, "the tenant has left").await.unwrap();
        for (days, name) in [(4, returns), (0, "new"), (1, "new")] {
            deploy(&mut service, days, name).await;
        }
        assert_eq!(service.billed(), ["03-19 02:00..03-20 02:00", "03-25 02:00..03-26 02:00"]);
        service.admin.rerun(&lease(), Some("new"), "2027-03-21", "it was due").await.unwrap();
        deploy(&mut service, 0, "new").await;
        assert_eq!(service.billed(), ["03-20 02:00..03-21 02:00"]);
        assert_eq!(units(&service).await, 0);
    }
}

async fn retiring_the_old_name_leaves_no_gap<D: Settable>(db: D) {
    let mut service = Service::new(db).await;
    deploy(&mut service, 0, "a").await;
    deploy(&mut service, 1, "a").await;
    service.admin.retire(&lease(), Some("a"), "renamed").await.unwrap();
    service.fence = service.db.builder(service.pool.clone()).build().await.unwrap();
    service.wait(DAY).await;
    service.fence.run(service.job(LEASE, bill("b"))).await.unwrap();
    deploy(&mut service, 1, "c").await;
    assert_eq!(service.billed().len(), 3);
}

async fn a_retry_notices_a_dismissal_under_the_old_name<D: Settable>(db: D) {
    assert_eq!(retry_after_a_dismissal(db, bill("new")).await, ["03-19 02:00..03-20 02:00"]);
}

/// The two names no longer have the same schedule.
async fn a_dismissal_under_the_old_name_outlasts_an_edit<D: Settable>(db: D) {
    let moved = Work::cron("0 23 * * *", "UTC").catch_up(1).name("new");
    let billed = retry_after_a_dismissal(db, moved).await;
    assert_eq!(billed, ["03-19 02:00..03-20 02:00", "03-21 02:00..03-21 23:00"]);
}

async fn retry_after_a_dismissal<D: Settable>(db: D, retried: Work) -> Vec<String> {
    let (mut service, work) = (Service::new(db).await, bill("new").max_attempts(2));
    for (days, name) in [(0, "old"), (1, "old"), (0, "new")] {
        deploy(&mut service, days, name).await;
    }
    service.fail(Some("down"));
    service.wait(DAY).await;
    service.work(&work).await;
    service.admin.retire(&lease(), Some("old"), "renamed").await.unwrap();
    service.admin.dismiss(&lease(), None, Some("2027-03-21"), "by hand").await.unwrap();
    service.fail(None);
    service.wait(DAY / 24).await;
    service.work(&retried.max_attempts(2)).await;
    assert_eq!(service.status(LEASE).await.0, Health::Ok);
    service.billed()
}

async fn the_new_name_reruns_a_period_of_the_old_names_range<D: Settable>(db: D) {
    let mut service = Service::new(db).await;
    deploy(&mut service, 0, "old").await;
    deploy(&mut service, 1, "old").await;
    service.fail(Some("down"));
    deploy(&mut service, 300, "old").await;
    service.fail(None);
    deploy(&mut service, 0, "new").await;
    assert_eq!((service.billed().len(), units(&service).await), (1, 300));
    service.admin.rerun(&lease(), Some("new"), "2027-04-02", "repaired").await.unwrap();
    deploy(&mut service, 0, "new").await;
    assert_eq!(service.billed(), ["04-01 02:00..04-02 02:00"]);
    assert_eq!(units(&service).await, 299);
}

async fn retiring_both_names_loses_nothing<D: Settable>(db: D) {
    let mut service = Service::new(db).await;
    for (days, name) in [(0, "old"), (1, "old"), (1, "new")] {
        deploy(&mut service, days, name).await;
    }
    service.wait(DAY).await;
    service.admin.retire(&lease(), None, "the tenant has left").await.unwrap();
    let listed = service.listed().await;
    assert!(!listed.is_empty(), "{listed:?}");
    assert!(listed.iter().all(|it| it.starts_with("03-21 02:00..03-22 02:00")), "{listed:?}");
}

/// The manual has an operator delete a damaged state.
async fn an_outdated_name_is_not_continued<D: Settable>(db: D) {
    let mut service = Service::new(db).await;
    for (days, name) in [(0, "old"), (1, "old"), (0, "new")] {
        deploy(&mut service, days, name).await;
    }
    service.admin.retire(&lease(), Some("old"), "renamed").await.unwrap();
    deploy(&mut service, 1, "new").await;
    service.db.sql("DELETE FROM fenced_job_state WHERE job = 'new'").await;
    deploy(&mut service, 1, "new").await;
    assert_eq!(service.billed()[1..], ["03-20 02:00..03-21 02:00", "03-21 02:00..03-22 02:00"]);
}

/// The old name's checkpoint was stored when its last run started.
async fn a_success_needs_no_completion_record<D: Settable>(db: D) {
    let mut service = Service::new(db).await;
    deploy(&mut service, 0, "old").await;
    service.wait(DAY).await;
    service.fence.run(service.job(LEASE, bill("old"))).await.unwrap();
    service.db.sql("DELETE FROM fenced_job_done").await;
    deploy(&mut service, 0, "new").await;
    assert_eq!(service.billed().len(), 1);
}

async fn a_move_to_another_jobs_time_is_no_rename<D: Settable>(db: D) {
    for (a, b, last) in [(2, 3, 4), (3, 2, 1)] {
        let mut service = Service::new(db.another().await).await;
        let before = [(0, "a", a), (0, "b", b), (6, "a", a), (0, "b", b)];
        let after = [(0, "a", b), (0, "b", last), (24, "a", b), (0, "b", last)];
        for (hours, name, hour) in before.into_iter().chain(after) {
            deploy_at(&mut service, hours, name, hour).await;
        }
        let period = |(from, to)| format!("03-20 0{from}:00..03-21 0{to}:00");
        assert_eq!(service.billed()[2..], [(a, b), (b, last)].map(period));
    }
}

async fn a_success_since_the_retirement_leaves_no_gap<D: Settable>(db: D) {
    let mut service = Service::new(db).await;
    service.fail(Some("down"));
    for hours in [0, 6] {
        deploy_at(&mut service, hours, "old", 5).await;
    }
    service.admin.retire(&lease(), Some("old"), "renamed").await.unwrap();
    service.fail(None);
    service.fence = service.db.builder(service.pool.clone()).build().await.unwrap();
    service.wait(DAY / 24).await;
    let new = Work::cron("0 5 * * *", "UTC").catch_up(3).name("new");
    service.fence.run(service.job(LEASE, new)).await.unwrap();
    service.db.sql("DELETE FROM fenced_job_state WHERE job = 'new'").await;
    deploy_at(&mut service, 24, "new", 5).await;
    assert_eq!(service.billed(), ["03-19 05:00..03-20 05:00", "03-20 05:00..03-21 05:00"]);
}

async fn an_absence_ends_with_the_new_names_rejection<D: Settable>(db: D) {
    let mut service = Service::new(db).await;
    deploy(&mut service, 0, "old").await;
    deploy(&mut service, 1, "old").await;
    service.admin.retire(&lease(), None, "the tenant has left").await.unwrap();
    service.wait(DAY * 5).await;
    service.work(&Work::cron("0 2 * * *", "Nowhere").catch_up(1).name("new")).await;
    deploy(&mut service, 1, "new").await;
    assert_eq!(service.billed(), ["03-19 02:00..03-20 02:00", "03-25 02:00..03-26 02:00"]);
    assert_eq!(units(&service).await, 0);
}

async fn another_jobs_success_does_not_end_an_absence<D: Settable>(db: D) {
    let mut service = Service::new(db).await;
    deploy_at(&mut service, 0, "old", 2).await;
    service.admin.retire(&lease(), None, "it is removed").await.unwrap();
    for (hours, name, hour) in [(0, "other", 3), (6, "other", 3), (72, "new", 2)] {
        deploy_at(&mut service, hours, name, hour).await;
    }
    assert_eq!(service.billed(), ["03-19 03:00..03-20 03:00"]);
}
