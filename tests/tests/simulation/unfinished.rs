//! Listing, rerunning and dismissing required work, and the options that decide what is due.

use std::time::Duration;

use fence_runtime::{
    ErrorKind, Work,
    admin::{Health, HistoryOutcome, HistoryQuery, Selector, StatusQuery, UnfinishedQuery},
};
use fence_tests::{conformance, parked::HOUR};

use crate::{
    clock::Settable,
    service::{LEASE, REQUESTS, Service, WORK_ROWS, bill, daily, lease},
};

conformance! { on postgres, sqlite, mysql, mariadb:
    a_done_period_does_not_close_its_range,
    another_jobs_key_costs_a_range_only_that_period,
    a_range_is_divided_at_another_jobs_key,
    a_period_that_is_lost_to_another_job_outlasts_a_success,
    given_up_periods_stay_listed_until_they_are_resolved,
    a_year_of_missed_minutes_is_one_range,
    once_work_is_listed_when_nobody_retries_it,
    a_tenant_that_leaves_keeps_its_debt,
    a_corrected_clock_unlists_the_future,
    only_an_operator_closes_once_work,
    a_success_makes_up_for_work_that_is_not_required,
    starts_decides_what_is_due,
    start_within_passes_over_late_work,
    a_completion_record_wins_over_a_listed_period,
    a_required_job_has_no_extra_run,
    the_epoch_is_a_start_like_any_other,
    a_paused_job_stores_that_it_is_required,
    an_edit_skips_the_days_of_a_failing_period,
}

const DAY: Duration = Duration::from_hours(24);
const NONE: [&str; 0] = [];

async fn given_up_periods_stay_listed_until_they_are_resolved<D: Settable>(db: D) {
    let (service, work) = (Service::new(db).await, daily().catch_up(1).max_attempts(1));
    let admin = &service.admin;
    service.work(&work).await;
    for error in [Some("no rates: ü"), Some("b"), Some("c"), None] {
        service.fail(error);
        service.wait(DAY).await;
        service.work(&work).await;
    }
    assert_eq!(service.billed(), ["03-22 02:00..03-23 02:00"]);
    assert_eq!(service.status(LEASE).await.0, Health::GivenUp);
    assert_eq!(admin.counts(&StatusQuery::new()).await.unwrap().unfinished, 3);

    service.fail(Some("again"));
    admin.rerun(&lease(), None, "2027-03-21", "too early").await.unwrap();
    service.work(&work).await;
    service.wait(DAY * 400).await;
    service.fence.prune().await.unwrap();
    service.rewind(DAY * 400).await;
    for _ in 0..2 {
        admin.retire(&lease(), None, "it dismisses nothing").await.unwrap();
    }
    let listed = [
        "03-19 02:00..03-20 02:00 given_up x1 1 failed: no rates: ü",
        "03-20 02:00..03-21 02:00 given_up x1 2 failed: again",
        "03-21 02:00..03-22 02:00 given_up x1 1 failed: c",
    ];
    assert_eq!(service.listed().await, listed);

    service.fail(None);
    service.work(&work).await;
    admin.rerun(&lease(), None, "2027-03-21", "repaired").await.unwrap();
    service.work(&work).await;
    assert_eq!(service.billed(), ["03-20 02:00..03-21 02:00"]);
    assert_eq!(service.db.int(WORK_ROWS).await, 2);

    for (job, key, why) in [
        (None, "2027-03-2", "ambiguous"),
        (None, "2027-03-21", "not listed"),
        (Some("typo"), "2027-03-20", "no job"),
    ] {
        let error = admin.dismiss(&lease(), job, Some(key), "why").await.unwrap_err();
        assert!(error.kind() == ErrorKind::Config && error.to_string().contains(why), "{error}");
    }
    admin.rerun(&lease(), None, "2027-03-20", "it is deleted with its work").await.unwrap();
    assert_eq!(admin.dismiss(&lease(), None, Some("2027-03-20"), "written off").await.unwrap(), 1);
    service.work(&work).await;
    assert_eq!((service.listed().await, service.billed()), (vec![listed[2].into()], vec![]));
    assert_eq!(service.status(LEASE).await.0, Health::GivenUp);
    for count in [1, 0] {
        assert_eq!(admin.dismiss(&lease(), None, None, "the rest").await.unwrap(), count);
    }
    assert_eq!(service.status(LEASE).await.0, Health::Ok);
    let dismissals = HistoryQuery::new().outcomes(&[HistoryOutcome::Dismiss]);
    let entries = admin.history(&dismissals).await.unwrap().entries;
    let keys = Vec::from_iter(entries.iter().map(|it| it.work_key.as_deref()));
    assert_eq!(keys, [Some("2027-03-22T02:00:00"), Some("2027-03-20T02:00:00")]);
}

async fn a_year_of_missed_minutes_is_one_range<D: Settable>(db: D) {
    let (service, work) =
        (Service::new(db).await, Work::cron("* * * * *", "Europe/Berlin").required(true));
    service.work(&work).await;
    service.wait(DAY * 365).await;
    service.work(&work).await;
    assert_eq!(service.billed(), ["03-19 00:29..03-19 00:30"]);
    assert_eq!(service.listed().await, ["03-20 00:30..03-19 00:29 missed x525599 0"]);

    service.admin.rerun(&lease(), None, "2027-10-31T02:30:00+2", "one").await.unwrap();
    service.work(&work).await;
    assert_eq!(service.billed(), ["10-31 01:29..10-31 01:30"]);
    service.admin.dismiss(&lease(), None, Some("2027-03-20T01:32"), "another").await.unwrap();
    let listed = [
        "03-20 00:30..03-20 00:31 missed x1 0",
        "03-20 00:32..10-31 01:29 missed x324057 0",
        "10-31 01:30..03-19 00:29 missed x201539 0",
    ];
    assert_eq!(service.listed().await, listed);
    service
        .admin
        .rerun(&lease(), None, "2027-12-24T18:00", "it goes with its range")
        .await
        .unwrap();
    assert_eq!(service.admin.dismiss(&lease(), None, None, "all").await.unwrap(), 525_597);
    assert_eq!(service.db.int(REQUESTS).await, 0);
    assert_eq!(service.status(LEASE).await.0, Health::Ok);
}

async fn once_work_is_listed_when_nobody_retries_it<D: Settable>(db: D) {
    let service = Service::new(db).await;
    let run = async |lease: &str, work: Work| service.fence.run(service.job(lease, work)).await;
    service.fail(Some("declined"));
    run(LEASE, Work::once("payout 1").max_attempts(5)).await.unwrap_err();
    run(LEASE, Work::once("payout 12").max_attempts(1)).await.unwrap_err();
    run("optional", Work::once("a").max_attempts(5).required(false)).await.unwrap_err();
    assert_eq!(service.listed().await, ["payout 12 given_up x1 1 failed: declined"]);
    service.admin.dismiss(&lease(), None, Some("payout 12"), "why").await.unwrap();
    assert_eq!(service.status(LEASE).await.0, Health::Failing);

    service.wait(DAY * 100).await;
    assert_eq!(service.status("optional").await.0, Health::Failing);
    service.fence.prune().await.unwrap();
    assert_eq!(service.listed().await, ["payout 1 not_retried x1 1 failed: declined"]);
    assert_eq!(service.status(LEASE).await.0, Health::Overdue);
    service.fail(None);
    run(LEASE, Work::once("payout 1").max_attempts(5)).await.unwrap();
    assert_eq!((service.listed().await.len(), service.status(LEASE).await.0), (0, Health::Ok));
}

async fn a_tenant_that_leaves_keeps_its_debt<D: Settable>(db: D) {
    let (service, tenants) = (Service::new(db).await, std::sync::Mutex::new(vec![LEASE]));
    let list = || std::future::ready(anyhow::Ok(tenants.lock().unwrap().clone()));
    let work = daily().catch_up(3).backoff(HOUR, HOUR);
    let mut replica = service.scheduler().each(list, |it| service.job(it, work.clone())).stepped();
    replica.step().await;
    service.fail(Some("declined"));
    service.wait(DAY).await;
    replica.step().await;
    service.admin.rerun(&lease(), None, "2027-03-20", "it fails once").await.unwrap();
    replica.step().await;

    tenants.lock().unwrap().clear();
    for _ in 0..2 {
        replica.step().await;
        service.wait(Duration::from_secs(1)).await;
    }
    assert_eq!(service.listed().await, ["03-19 02:00..03-20 02:00 retired x1 2 failed: declined"]);
    let report = service.admin.lease(&lease()).await.unwrap().unwrap();
    assert_eq!((report.health, report.jobs.len()), (Health::GivenUp, 2));
    assert!(report.jobs[0].retired && report.jobs[0].requests.is_empty());

    service.fail(None);
    tenants.lock().unwrap().push(LEASE);
    service.wait(HOUR).await;
    replica.step().await;
    assert_eq!(service.billed(), ["03-19 02:00..03-20 02:00"]);
    assert_eq!(service.db.int(WORK_ROWS).await, 0);
}

async fn a_corrected_clock_unlists_the_future<D: Settable>(db: D) {
    let (service, work) = (Service::new(db).await, daily().required(true));
    for days in [0, 1, 4] {
        service.wait(DAY * days).await;
        service.work(&work).await;
    }
    assert_eq!((service.billed().len(), service.listed().await.len()), (2, 3));
    service.rewind(DAY * 3).await;
    service.work(&work).await;
    assert_eq!(service.listed().await, NONE);
    // The last period before those that ran early ends where they start.
    for _ in 0..4 {
        service.wait(DAY).await;
        service.work(&Work::cron("0 20 * * *", "UTC").catch_up(1)).await;
    }
    let ends = ["03-20 02", "03-21 02", "03-22 02", "03-22 20", "03-23 02", "03-24 02", "03-24 20"];
    let mut periods =
        Vec::from_iter(ends.windows(2).map(|it| format!("{}:00..{}:00", it[0], it[1])));
    periods.remove(4);
    assert_eq!(service.billed()[..5], periods);
    assert_eq!(service.listed().await, NONE);
}

async fn a_success_makes_up_for_work_that_is_not_required<D: Settable>(db: D) {
    let (service, work) =
        (Service::new(db).await, daily().catch_up(1).max_attempts(1).required(false));
    service.work(&work).await;
    for (error, days, health) in [(Some("down"), 1, Health::GivenUp), (None, 5, Health::Ok)] {
        service.fail(error);
        service.wait(DAY * days).await;
        service.work(&work).await;
        assert_eq!((service.status(LEASE).await.0, service.listed().await.len()), (health, 0));
    }
}

async fn starts_decides_what_is_due<D: Settable>(db: D) {
    let service = Service::new(db).await;
    // Midnight in Tokyo is 15:00 UTC on the day before.
    let work = Work::cron("0 0 * * *", "Asia/Tokyo").catch_up(1);
    service.work(&work.clone().starts("2027-03-18")).await;
    assert_eq!(service.billed(), ["03-17 15:00..03-18 15:00", "03-18 15:00..03-19 15:00"]);
    assert_eq!(service.listed().await, ["03-16 15:00..03-17 15:00 missed x1 0"]);
    service.admin.dismiss(&lease(), None, None, "why").await.unwrap();

    for (days, periods) in [(0, 0), (4, 0), (1, 1)] {
        service.wait(DAY * days).await;
        service.work(&work.clone().starts("2027-03-24 09:00:00+00")).await;
        assert_eq!((service.billed().len(), service.status(LEASE).await.0), (periods, Health::Ok));
    }
    service.work(&work.starts("next week")).await;
    let (health, cause) = service.status(LEASE).await;
    assert!(health == Health::Overdue && cause.contains("\"next week\") is not a time"), "{cause}");
}

async fn start_within_passes_over_late_work<D: Settable>(db: D) {
    let work = daily().required(true).start_within(HOUR * 2).backoff(HOUR, HOUR);
    let service = Service::new(db).await;
    // Late; in time but failing; too late for the retry; in time.
    for (hours, error) in [(0, None), (4, None), (23, Some("down")), (1, None), (23, None)] {
        service.fail(error);
        service.wait(HOUR * hours).await;
        service.work(&work).await;
    }
    let listed = [
        "03-19 02:00..03-20 02:00 too_late x1 0",
        "03-20 02:00..03-21 02:00 too_late x1 1 failed: down",
    ];
    assert_eq!(service.listed().await, listed);
    service.admin.rerun(&lease(), None, "2027-03-20", "it is not too late").await.unwrap();
    service.work(&work).await;
    assert_eq!(service.billed(), ["03-21 02:00..03-22 02:00", "03-19 02:00..03-20 02:00"]);
}

async fn a_completion_record_wins_over_a_listed_period<D: Settable>(db: D) {
    let (service, work) = (Service::new(db).await, daily().required(true));
    for days in [0, 3] {
        service.wait(DAY * days).await;
        service.work(&work).await;
    }
    assert_eq!(service.listed().await.len(), 2);
    service.fence.run(service.job(LEASE, Work::once("2027-03-20T02:00:00"))).await.unwrap();
    assert_eq!(service.listed().await, ["03-20 02:00..03-21 02:00 missed x1 0"]);
    service.fence.prune().await.unwrap();
    assert_eq!(service.db.int(WORK_ROWS).await, 1);
}

async fn a_required_job_has_no_extra_run<D: Settable>(db: D) {
    let service = Service::new(db).await;
    service.work(&daily()).await;
    // It was requested before the job became required.
    service.admin.trigger(&lease(), None, "why").await.unwrap();
    service.work(&daily().required(true)).await;
    let report = service.admin.lease(&lease()).await.unwrap().unwrap();
    assert!(report.jobs[0].requests.is_empty() && report.lease.unwrap().outcome.is_none());
    let error = service.admin.trigger(&lease(), None, "why").await.unwrap_err();
    assert!(error.to_string().contains("nothing is due"), "{error}");
}

async fn a_paused_job_stores_that_it_is_required<D: Settable>(db: D) {
    let (service, tenants) = (Service::new(db).await, std::sync::Mutex::new(vec![LEASE]));
    service.work(&daily()).await;
    service.fence.admin().pause_unknown_lease(&lease(), "why").await.unwrap();
    service.wait(DAY).await;
    let list = || std::future::ready(anyhow::Ok(tenants.lock().unwrap().clone()));
    let mut replica =
        service.scheduler().each(list, |it| service.job(it, daily().required(true))).stepped();
    replica.step().await;
    // No plan has seen the second period.
    service.wait(DAY).await;
    tenants.lock().unwrap().clear();
    replica.step().await;
    let listed = ["03-19 02:00..03-20 02:00 retired x1 0", "03-20 02:00..03-21 02:00 retired x1 0"];
    assert_eq!(service.listed().await, listed);
}

async fn an_edit_skips_the_days_of_a_failing_period<D: Settable>(db: D) {
    let (service, weekly) = (Service::new(db).await, Work::cron("0 2 * * SAT", "UTC"));
    let (backoff, error) = (DAY * 3, Some("down"));
    for (days, work, error) in
        [(0, weekly.clone(), None), (1, weekly, error), (4, daily(), error), (1, daily(), None)]
    {
        service.fail(error);
        service.wait(DAY * days).await;
        service.work(&work.catch_up(3).backoff(backoff, backoff)).await;
    }
    assert_eq!(service.billed(), ["03-20 02:00..03-25 02:00"]);
}

async fn only_an_operator_closes_once_work<D: Settable>(db: D) {
    let (service, payout) = (Service::new(db).await, Work::once("payout").max_attempts(5));
    service.work(&daily().name("bill")).await;
    service.fail(Some("declined"));
    service.fence.run(service.job(LEASE, payout.clone())).await.unwrap_err();
    service.wait(HOUR).await;
    service.admin.retire(&lease(), None, "the tenant has left").await.unwrap();
    assert_eq!(service.listed().await, ["payout not_retried x1 1 failed: declined"]);

    service.admin.dismiss(&lease(), None, Some("payout"), "paid by hand").await.unwrap();
    service.fail(None);
    let (fence, job) = (&service.fence, || service.job(LEASE, payout.clone()));
    tokio::select! {
        biased;
        () = fence.repeat(HOUR, job) => unreachable!(),
        () = fence.released() => {}
    }
    assert_eq!(service.db.int("SELECT count(*) FROM fenced_job_done").await, 0);
    assert_eq!((service.listed().await.len(), service.status(LEASE).await.0), (0, Health::Ok));
}

async fn the_epoch_is_a_start_like_any_other<D: Settable>(db: D) {
    let service = Service::new(db).await;
    service.work(&daily().required(true).starts(std::time::UNIX_EPOCH)).await;
    let listed = service.admin.unfinished(&UnfinishedQuery::new()).await.unwrap();
    assert_eq!(listed.work[0].work_key, "1970-01-01T02:00:00");
}

/// A rollback and a second upgrade can leave completion records inside a range.
async fn a_done_period_does_not_close_its_range<D: Settable>(db: D) {
    let (mut service, work) = (Service::new(db).await, daily().name("bill").required(true));
    for days in [0, 110] {
        service.deploy(DAY * days, &work).await;
    }
    let (listed, first) = (service.listed().await, "2027-03-20T02:00:00");
    assert_eq!(listed, ["03-19 02:00..07-06 02:00 missed x109 0"]);
    let other = service.db.builder(service.pool.clone()).forget_done_after(DAY);
    let other = other.build().await.unwrap();
    for is_required in [true, false] {
        let work = Work::once(first).required(is_required);
        let refused = other.run(service.job(LEASE, work)).await.unwrap_err();
        assert!(refused.to_string().contains("a range of missed periods"), "{refused}");
    }
    other.run(service.job(LEASE, Work::once("x"))).await.unwrap();
    service
        .db
        .sql(format!("UPDATE fenced_job_done SET work_key = '{first}' WHERE work_key = 'x'"))
        .await;
    service.wait(DAY * 30).await;
    service.fence.prune().await.unwrap();
    assert_eq!(service.listed().await, listed);
    let retried = service.admin.retry(&Selector::all(), "why", |_| ()).await.unwrap();
    assert_eq!(retried.requested, 108);
}

/// Another service has a job on this lease that gives up 02:00 on this day of March.
async fn give_up_on<D: Settable>(service: &mut Service<D>, day: u32, after: Duration) {
    let other = Work::cron(format!("0 2 {day} 3 *"), "UTC").name("other").max_attempts(1);
    service.fail(Some("down"));
    for wait in [Duration::ZERO, after] {
        service.deploy(wait, &other).await;
    }
    service.fail(None);
}

async fn another_jobs_key_costs_a_range_only_that_period<D: Settable>(db: D) {
    let (mut service, work) = (Service::new(db).await, daily().name("bill").required(true));
    service.deploy(Duration::ZERO, &work).await;
    give_up_on(&mut service, 20, DAY).await;
    service.deploy(DAY * 109, &work).await;
    let listed = service.listed().await;
    assert!(listed[0].starts_with("03-19 02:00..03-20 02:00 conflict x1"), "{listed:?}");
    assert_eq!(listed[1..], ["03-20 02:00..07-06 02:00 missed x108 0"]);
}

async fn a_range_is_divided_at_another_jobs_key<D: Settable>(db: D) {
    let (mut service, work) = (Service::new(db).await, daily().name("bill").required(true));
    service.deploy(Duration::ZERO, &work).await;
    give_up_on(&mut service, 23, DAY * 4).await;
    service.deploy(DAY * 106, &work).await;
    let units = async || service.admin.unfinished(&bill().into()).await.unwrap().total;
    let before = units().await;
    assert_eq!(service.admin.dismiss(&lease(), None, Some("2027-03-22"), "why").await.unwrap(), 1);
    assert_eq!(units().await, before - 1);
    let listed = service.listed().await;
    assert!(listed[1].starts_with("03-22 02:00..03-23 02:00 conflict x1"), "{listed:?}");
}

async fn a_period_that_is_lost_to_another_job_outlasts_a_success<D: Settable>(db: D) {
    let (mut service, work) = (Service::new(db).await, daily().name("bill").required(true));
    service.deploy(Duration::ZERO, &work).await;
    give_up_on(&mut service, 20, HOUR * 2).await;
    for hours in [0, 24] {
        service.deploy(HOUR * hours, &work).await;
        let summary = service.summary().await;
        assert_eq!((summary.health, summary.unfinished), (Health::GivenUp, 1));
    }
}
