//! What stays owed when an operator retires a job, or a tenant leaves its list.

use std::{future::ready, sync::Mutex, time::Duration};

use fence_runtime::{Work, admin::Health};
use fence_tests::{conformance, parked::HOUR};

use crate::{
    clock::Settable,
    service::{LEASE, Service, daily, lease},
};

conformance! { on postgres, sqlite, mysql, mariadb:
    retiring_hides_no_period,
    retiring_a_live_job_loses_no_period,
    retiring_an_overdue_job_lists_its_periods,
    one_call_retires_a_job_that_owes_a_period,
    a_stale_list_does_not_undo_a_retirement,
    a_rejection_does_not_undo_a_retirement,
    a_job_that_becomes_required_and_invalid_is_owed,
    an_error_on_the_lease_alone_keeps_work_listed,
}

const DAY: Duration = Duration::from_hours(24);
const NONE: [&str; 0] = [];

async fn retiring_hides_no_period<D: Settable>(db: D) {
    let (service, work) = (Service::new(db).await, daily().required(true).max_attempts(1));
    service.work(&work).await;
    service.fail(Some("down"));
    service.wait(DAY).await;
    // The run gives it up itself.
    service.fence.run(service.job(LEASE, work)).await.unwrap_err();
    for _ in 0..2 {
        service.admin.retire(&lease(), None, "why").await.unwrap();
        assert_eq!(service.listed().await, ["03-19 02:00..03-20 02:00 given_up x1 1 failed: down"]);
    }
}

async fn retiring_a_live_job_loses_no_period<D: Settable>(db: D) {
    let service = Service::new(db).await;
    for hours in [0, 2, 24, 72] {
        service.wait(HOUR * hours).await;
        _ = service.fence.run(service.job(LEASE, daily().catch_up(3))).await;
        service.admin.retire(&lease(), None, "why").await.unwrap();
    }
    // It was away before the last run.
    assert_eq!(service.billed(), ["03-19 02:00..03-20 02:00", "03-20 02:00..03-21 02:00"]);

    // The run comes after its occurrence and after the operator, as when a move is reverted.
    let work = daily().catch_up(3);
    _ = service.fence.run(service.job(LEASE, work.clone())).await;
    service.wait(DAY).await;
    service.admin.retire(&lease(), None, "why").await.unwrap();
    _ = service.fence.run(service.job(LEASE, work.clone())).await;
    assert_eq!(service.billed(), NONE);
    service.wait(DAY).await;
    service.fence.run(service.job(LEASE, work)).await.unwrap();
    assert_eq!(service.billed(), ["03-25 02:00..03-26 02:00"]);
    assert_eq!(service.listed().await, ["03-24 02:00..03-25 02:00 while_retired x1 0"]);
}

async fn retiring_an_overdue_job_lists_its_periods<D: Settable>(db: D) {
    let (service, work) = (Service::new(db).await, daily().catch_up(3));
    let mut stalled = service.scheduler().job(|| service.job("live", work.clone())).stepped();
    stalled.step().await;
    service.work(&work).await;
    service.wait(DAY * 2).await;
    for lease in [LEASE, "live"] {
        service.admin.retire(&lease.parse().unwrap(), None, "why").await.unwrap();
    }
    let periods = ["03-19 02:00..03-20 02:00", "03-20 02:00..03-21 02:00"];
    let listed = periods.map(|period| format!("{period} retired x1 0"));
    assert_eq!(service.listed().await, [listed.clone(), listed.clone()].concat());

    // A replica that had the job all along still does them. One to which it returns does not.
    stalled.step().await;
    assert_eq!(service.billed(), periods);
    service.work(&work).await;
    let listed = periods.map(|period| format!("{period} while_retired x1 0"));
    assert_eq!((service.billed().len(), service.listed().await), (0, listed.to_vec()));
    service.admin.rerun(&lease(), None, "2027-03-21", "it was due").await.unwrap();
    service.work(&work).await;
    service.wait(DAY).await;
    service.work(&work).await;
    assert_eq!(service.billed(), [periods[1], "03-21 02:00..03-22 02:00"]);
    assert_eq!(service.admin.dismiss(&lease(), None, None, "the rest").await.unwrap(), 1);
    assert_eq!(service.status(LEASE).await.0, Health::Ok);
}

async fn one_call_retires_a_job_that_owes_a_period<D: Settable>(db: D) {
    let (service, work) = (Service::new(db).await, daily().catch_up(1).max_attempts(1));
    service.work(&work).await;
    service.fail(Some("down"));
    service.wait(DAY).await;
    service.work(&work).await;
    service.admin.retire(&lease(), None, "it has left").await.unwrap();
    service.fail(None);
    service.wait(DAY * 3).await;
    service.work(&work).await;
    assert_eq!((service.billed().len(), service.listed().await.len()), (0, 1));
}

async fn a_stale_list_does_not_undo_a_retirement<D: Settable>(db: D) {
    let (service, tenants) = (Service::new(db).await, Mutex::new(vec!["soon", "later"]));
    let list = || ready(anyhow::Ok(tenants.lock().unwrap().clone()));
    let mut replica =
        service.scheduler().each(list, |it| service.job(it, daily().catch_up(1))).stepped();
    replica.step().await;
    let minute = Duration::from_secs(60);
    service.wait(minute).await;
    for lease in ["soon", "later"] {
        service.admin.retire(&lease.parse().unwrap(), None, "why").await.unwrap();
    }
    for (time, list) in [
        (minute, vec!["soon", "later"]),
        (minute, vec!["later"]),
        (HOUR, vec![]),
        (DAY * 2, vec!["soon"]),
    ] {
        service.wait(time).await;
        *tenants.lock().unwrap() = list;
        replica.step().await;
    }
    assert_eq!(service.billed(), NONE);
    // It was in use again when it left, so its absence is downtime.
    tenants.lock().unwrap().push("later");
    replica.step().await;
    assert_eq!(service.billed().len(), 2);
}

async fn a_rejection_does_not_undo_a_retirement<D: Settable>(db: D) {
    let (service, zone) = (Service::new(db).await, Mutex::new(Some("Mars")));
    service.work(&daily().catch_up(1)).await;
    let list = || ready(anyhow::Ok(*zone.lock().unwrap()));
    let bill = |zone| service.job(LEASE, Work::cron("0 2 * * *", zone).catch_up(1));
    let mut replica = service.scheduler().each(list, bill).stepped();
    replica.step().await;
    service.admin.retire(&lease(), None, "why").await.unwrap();
    for (time, listed) in [(HOUR / 60, Some("Mars")), (HOUR / 60, None), (DAY * 3, Some("UTC"))] {
        service.wait(time).await;
        *zone.lock().unwrap() = listed;
        replica.step().await;
    }
    assert_eq!((service.billed().len(), service.listed().await.len()), (0, 0));
}

async fn a_job_that_becomes_required_and_invalid_is_owed<D: Settable>(db: D) {
    let (service, tenants) = (Service::new(db).await, Mutex::new(Some(daily())));
    let list = || ready(anyhow::Ok(tenants.lock().unwrap().clone()));
    let mut replica = service.scheduler().each(list, |it| service.job(LEASE, it)).stepped();
    let invalid = Work::cron("0 2 * * *", "Mars");
    for work in [Some(invalid.clone()), Some(invalid.required(true))] {
        replica.step().await;
        *tenants.lock().unwrap() = work;
    }
    replica.step().await;
    service.wait(DAY).await;
    *tenants.lock().unwrap() = None;
    replica.step().await;
    assert_eq!(service.listed().await, ["03-19 02:00..03-20 02:00 retired x1 0"]);
}

/// As after a release that could not write the work row.
async fn an_error_on_the_lease_alone_keeps_work_listed<D: Settable>(db: D) {
    let service = Service::new(db).await;
    service.work(&daily().name("bill")).await;
    service.fail(Some("declined"));
    service.fence.run(service.job(LEASE, Work::once("payout").max_attempts(1))).await.unwrap_err();
    service
        .db
        .sql("UPDATE fenced_job_work SET state = 'running', cause = NULL, outcome = NULL")
        .await;
    service.admin.retire(&lease(), None, "the tenant has left").await.unwrap();
    assert_eq!(service.listed().await, ["payout given_up x1 1 failed: declined"]);
}
