//! Required periods stay owed through changes of options, leases and names.

use std::{
    future::{pending, ready},
    sync::Mutex,
    time::Duration,
};

use fence_runtime::{
    Work,
    admin::{Health, Obstacle, Selector},
};
use fence_tests::{app::eventually, conformance, log, parked::HOUR};
use tokio::sync::Notify;

use crate::{
    clock::Settable,
    service::{DAY, LEASE, Service, bill, billing, daily, lease},
};

conformance! { on postgres, sqlite, mysql, mariadb:
    a_failing_period_outlasts_the_option_required,
    missed_periods_outlast_the_option_catch_up,
    a_later_release_can_make_a_period_required,
    a_period_after_retire_job_is_listed,
    periods_that_another_lease_has_billed_need_their_key,
    a_bulk_retry_does_not_repeat_the_periods_of_a_moved_job,
    a_tenant_that_was_not_retired_by_hand_needs_no_key,
    run_lists_the_period_after_retire_job,
    an_edit_after_retire_job_leaves_no_gap,
    a_long_absence_is_one_range,
    retire_lease_and_starts_end_what_an_absence_owes,
    a_new_starts_ends_the_gap_of_a_retirement,
    an_absence_stays_closed_without_its_starts,
    all_periods_of_a_long_move_need_their_key,
    a_late_renamed_from_applies_before_the_first_period,
    a_renamed_from_that_is_too_late_warns,
    a_new_job_does_not_take_the_row_of_a_slower_list,
}

const NONE: [&str; 0] = [];

fn at(name: &str, hour: u32) -> Work {
    Work::cron(format!("0 {hour} * * *"), "UTC").name(name).required(true)
}

/// At 02:30 on 03-20, `bill` has billed up to 02:00.
async fn billed_once<D: Settable>(db: D) -> Service<D> {
    let mut service = Service::new(db).await;
    service.work(&billing()).await;
    service.deploy(HOUR * 2, &billing()).await;
    assert_eq!(service.billed(), ["03-19 02:00..03-20 02:00"]);
    service
}

async fn a_failing_period_outlasts_the_option_required<D: Settable>(db: D) {
    let mut service = billed_once(db).await;
    service.fail(Some("down"));
    service.deploy(DAY, &at("bill", 2)).await;
    service.deploy(HOUR, &daily().name("bill").required(false)).await;
    service.fail(None);
    service.deploy(DAY, &daily().name("bill").required(false)).await;
    assert_eq!(service.listed().await, ["03-20 02:00..03-21 02:00 given_up x1 2 failed: down"]);

    // What becomes due under the new options is not owed.
    service.deploy(DAY * 3, &daily().name("bill").required(false)).await;
    assert_eq!(service.listed().await.len(), 1);
}

async fn missed_periods_outlast_the_option_catch_up<D: Settable>(db: D) {
    let mut service = Service::new(db).await;
    service.work(&daily().catch_up(5)).await;
    service.deploy(DAY * 3, &daily()).await;
    assert_eq!(service.billed(), ["03-21 02:00..03-22 02:00"]);
    let missed = ["03-19 02:00..03-20 02:00 missed x1 0", "03-20 02:00..03-21 02:00 missed x1 0"];
    assert_eq!(service.listed().await, missed);
}

async fn a_later_release_can_make_a_period_required<D: Settable>(db: D) {
    let mut service = Service::new(db).await;
    service.work(&daily()).await;
    service.deploy(DAY * 2, &daily().required(true)).await;
    assert_eq!(service.listed().await, ["03-19 02:00..03-20 02:00 missed x1 0"]);
}

async fn a_period_after_retire_job_is_listed<D: Settable>(db: D) {
    let service = billed_once(db).await;
    let run_due = || service.scheduler().job(|| service.job("moved", billing())).run_due();
    run_due().await.unwrap();
    assert_eq!(service.retire_name("bill").await, 2);
    service.wait(DAY).await;
    assert_eq!(run_due().await.unwrap().missed, 1);
    assert_eq!(service.listed().await, ["03-20 02:00..03-21 02:00 while_retired x1 0"]);
    assert_eq!(service.status("moved").await.0, Health::GivenUp);

    let retried = service.admin.retry(&bill().key_prefix("2027-03-21"), "why", |_| ()).await;
    assert_eq!(retried.unwrap().requested, 1);
    run_due().await.unwrap();
    assert_eq!(service.billed(), ["03-20 02:00..03-21 02:00"]);
    assert_eq!(service.status("moved").await.0, Health::Ok);
}

/// One period is due before `retire --job`, and one after it. Then the deploy is reverted.
async fn periods_that_another_lease_has_billed_need_their_key<D: Settable>(db: D) {
    let mut service = billed_once(db).await;
    service.wait(DAY).await;
    service.retire_name("bill").await;
    service.deploy(DAY, &billing().catch_up(9)).await;
    let periods = ["03-20 02:00..03-21 02:00", "03-21 02:00..03-22 02:00"];
    assert_eq!(service.listed().await, periods.map(|it| format!("{it} while_retired x1 0")));

    for selector in [bill(), bill().key_prefix("2027-03")] {
        let retried = service.admin.retry(&selector, "why", |_| ()).await.unwrap();
        let obstacles = Vec::from_iter(retried.obstacles.iter().map(|(it, n)| (it.as_str(), *n)));
        assert_eq!((retried.requested, obstacles), (0, vec![("needs_key", 2)]));
    }
    let error = service.admin.trigger(&lease(), None, "why").await.unwrap_err().to_string();
    assert!(error.contains("--key"), "{error}");
    service.fence.run(service.job(LEASE, billing().catch_up(9))).await.unwrap_err();
    service.deploy(DAY, &billing().catch_up(9)).await;
    assert_eq!(service.billed(), ["03-22 02:00..03-23 02:00"]);
}

/// The job bills two periods on a new lease. The old lease is retired, and the deploy is reverted.
async fn a_bulk_retry_does_not_repeat_the_periods_of_a_moved_job<D: Settable>(db: D) {
    for retirements in [1, 2] {
        let mut service = billed_once(db.another().await).await;
        service.wait(DAY * 2).await;
        for _ in 0..retirements {
            service.admin.retire(&lease(), Some("bill"), "it has moved").await.unwrap();
            service.wait(HOUR).await;
        }
        service.deploy(HOUR, &billing().catch_up(9)).await;
        let retried = service.admin.retry(&Selector::all(), "why", |_| ()).await.unwrap();
        service.work(&billing().catch_up(9)).await;
        assert_eq!(service.billed(), NONE);
        assert_eq!(Vec::from_iter(retried.obstacles), [(Obstacle::NeedsKey, 2)]);
        assert_eq!(service.status(LEASE).await.0, Health::GivenUp);

        service.admin.retry(&bill().key_prefix("2027-03-22"), "why", |_| ()).await.unwrap();
        service.work(&billing().catch_up(9)).await;
        assert_eq!(service.billed(), ["03-21 02:00..03-22 02:00"]);
        assert_eq!(service.listed().await, ["03-20 02:00..03-21 02:00 while_retired x1 0"]);
    }
}

/// The tenant leaves its list just after a period is due, and returns when that is outdated.
async fn a_tenant_that_was_not_retired_by_hand_needs_no_key<D: Settable>(db: D) {
    let service = billed_once(db).await;
    let tenants = Mutex::new(vec![LEASE]);
    let list = || ready(anyhow::Ok(tenants.lock().unwrap().clone()));
    let mut replica = service.scheduler().each(list, |it| service.job(it, billing())).stepped();
    replica.step().await;
    for list in [vec![], vec![LEASE]] {
        service.wait(DAY).await;
        *tenants.lock().unwrap() = list;
        replica.step().await;
    }
    assert_eq!(service.listed().await, ["03-20 02:00..03-21 02:00 retired x1 0"]);
    assert_eq!(service.admin.retry(&bill(), "why", |_| ()).await.unwrap().requested, 1);
}

async fn run_lists_the_period_after_retire_job<D: Settable>(db: D) {
    let service = billed_once(db).await;
    service.retire_name("bill").await;
    service.wait(DAY).await;
    service.fence.run(service.job(LEASE, billing())).await.unwrap_err();
    assert_eq!(service.listed().await, ["03-20 02:00..03-21 02:00 while_retired x1 0"]);
    service.wait(DAY).await;
    service.fence.run(service.job(LEASE, billing())).await.unwrap();
    assert_eq!(service.billed(), ["03-21 02:00..03-22 02:00"]);
}

async fn an_edit_after_retire_job_leaves_no_gap<D: Settable>(db: D) {
    let mut service = billed_once(db).await;
    service.retire_name("bill").await;
    service.deploy(DAY + HOUR * 6, &at("bill", 5)).await;
    service.deploy(DAY, &at("bill", 5)).await;
    assert_eq!(service.listed().await, ["03-20 02:00..03-21 02:00 while_retired x1 0"]);
    assert_eq!(service.billed(), ["03-21 02:00..03-22 05:00"]);
}

async fn a_long_absence_is_one_range<D: Settable>(db: D) {
    let mut service = billed_once(db).await;
    service.retire_name("bill").await;
    service.deploy(DAY * 200, &billing()).await;
    let listed = service.listed().await;
    assert_eq!(listed[0], "03-20 02:00..10-05 02:00 while_retired x199 0");
    assert_eq!(listed[1..], ["10-05 02:00..10-06 02:00 while_retired x1 0"]);
    assert_eq!(service.admin.retry(&bill(), "why", |_| ()).await.unwrap().requested, 0);
    service.admin.retry(&bill().key("2027-04-02T02:00:00"), "why", |_| ()).await.unwrap();
    service.work(&billing()).await;
    assert_eq!(service.billed(), ["04-01 02:00..04-02 02:00"]);
}

async fn retire_lease_and_starts_end_what_an_absence_owes<D: Settable>(db: D) {
    for has_starts in [false, true] {
        let mut service = billed_once(db.another().await).await;
        service.retire_name("bill").await;
        let mut work = billing();
        if has_starts {
            work = work.starts("2027-03-24");
        } else {
            service.admin.retire(&lease(), None, "not owed").await.unwrap();
        }
        service.deploy(DAY * 3, &work).await;
        service.deploy(DAY, &work).await;
        assert_eq!(service.listed().await, NONE);
        assert_eq!(service.billed(), ["03-23 02:00..03-24 02:00"]);
    }
}

/// A move is reverted after some downtime. fence cannot tell whether `starts` is meant for the
/// return, or is left over from the move, after which the other lease has billed these periods.
async fn a_new_starts_ends_the_gap_of_a_retirement<D: Settable>(db: D) {
    let days = ["03-20 02:00..03-21 02:00", "03-21 02:00..03-22 02:00", "03-22 02:00..03-23 02:00"];
    for (retired_after, starts, listed) in [(0, "2027-03-22", &days[1..]), (2, "2027-03-21", &days)]
    {
        let mut service = billed_once(db.another().await).await;
        service.wait(DAY * retired_after).await;
        service.admin.retire(&lease(), None, "it has moved").await.unwrap();
        let work = billing().catch_up(9).starts(starts);
        service.deploy(DAY * (3 - retired_after), &work).await;
        service.deploy(DAY, &work).await;
        assert_eq!(service.billed(), ["03-23 02:00..03-24 02:00"]);
        let expected = listed.iter().map(|it| format!("{it} while_retired x1 0"));
        assert_eq!(service.listed().await, Vec::from_iter(expected));
    }
}

async fn an_absence_stays_closed_without_its_starts<D: Settable>(db: D) {
    let mut service = billed_once(db).await;
    service.admin.retire(&lease(), None, "it has left").await.unwrap();
    service.deploy(DAY * 3, &billing().catch_up(9).starts("2027-03-24")).await;
    service.deploy(DAY, &billing().catch_up(9)).await;
    assert_eq!(service.billed(), ["03-23 02:00..03-24 02:00"]);
}

/// `retire` lists the oldest periods of a long series as missed.
async fn all_periods_of_a_long_move_need_their_key<D: Settable>(db: D) {
    let mut service = billed_once(db).await;
    service.wait(DAY * 110).await;
    for _ in 0..2 {
        service.admin.retire(&lease(), None, "it has moved").await.unwrap();
        service.wait(HOUR).await;
    }
    service.deploy(HOUR, &billing()).await;
    let retried = service.admin.retry(&bill(), "why", |_| ()).await.unwrap();
    assert_eq!(Vec::from_iter(retried.obstacles), [(Obstacle::NeedsKey, 110)]);
}

async fn a_late_renamed_from_applies_before_the_first_period<D: Settable>(db: D) {
    let mut service = billed_once(db).await;
    service.deploy(HOUR, &at("charge", 15)).await;
    assert_eq!(service.names().await, ["bill", "charge"]);
    service.deploy(HOUR, &at("charge", 15).renamed_from("bill")).await;
    assert_eq!(service.names().await, ["charge"]);
    service.deploy(HOUR * 11, &at("charge", 15).renamed_from("bill")).await;
    assert_eq!(service.billed(), ["03-20 02:00..03-20 15:00"]);
}

async fn a_renamed_from_that_is_too_late_warns<D: Settable>(db: D) {
    log::capture();
    let mut service = billed_once(db).await;
    service.deploy(HOUR, &at("charge", 15)).await;
    service.deploy(HOUR * 12, &at("charge", 15)).await;
    service.deploy(DAY, &at("charge", 15).renamed_from("bill")).await;
    assert_eq!(service.billed(), ["03-19 15:00..03-20 15:00", "03-20 15:00..03-21 15:00"]);
    let events = log::here().into_iter().map(|it| format!("{it:?}"));
    assert_eq!(events.filter(|it| it.contains("comes too late")).count(), 1);
}

/// One deploy moves `bill` to 15:00, and gives 02:00 to the new job `report`.
async fn a_new_job_does_not_take_the_row_of_a_slower_list<D: Settable>(db: D) {
    log::capture();
    let mut service = billed_once(db).await;
    service.restart().await;
    let is_loaded = Notify::new();
    let slow_list = async || {
        is_loaded.notified().await;
        anyhow::Ok([()])
    };
    let scheduler = service.fence.scheduler().poll_interval(Duration::from_millis(20));
    let scheduler = scheduler.job(|| service.job(LEASE, at("report", 2)));
    let scheduler = scheduler.each(slow_list, |()| service.job(LEASE, at("bill", 15)));
    let operator = async {
        eventually("`report` is planned", async || {
            let mut events = log::here().into_iter().map(|it| format!("{it:?}"));
            events.any(|it| it.contains("all lists")) || service.names().await == ["report"]
        })
        .await;
        assert_eq!(service.names().await, ["bill"]);
        is_loaded.notify_one();
        eventually("both are registered", async || service.names().await == ["bill", "report"])
            .await;
        let edited = "SELECT count(*) FROM fenced_job_schedules WHERE schedule = '0 15 * * * UTC'";
        eventually("`bill` has moved", async || service.db.int(edited).await == 1).await;
        for hours in [13, 11] {
            service.wait(HOUR * hours).await;
            eventually("a job runs", async || !service.billed().is_empty()).await;
            service.fence.released().await;
        }
        service.fence.shutdown(HOUR).await;
        pending::<()>().await;
    };
    tokio::select! {
        _ = scheduler.run() => {}
        () = operator => {}
    }
    let jobs = service.admin.jobs(&Selector::all()).await.unwrap().jobs;
    assert!(jobs.iter().all(|it| it.health == Health::Ok && it.last_success.is_some()), "{jobs:?}");
}
