//! A row with an impossible time stops its job, and no other, until an operator retires it.

use fence_runtime::{
    Work,
    admin::{Health, Selector},
};
use fence_tests::{conformance, parked::HOUR};

use crate::{
    clock::Settable,
    service::{DAY, LEASE, Service, billing, daily, lease},
    steps::{Debits, End, RECORDS},
};

conformance! { on postgres, sqlite, mysql, mariadb:
    a_damaged_row_stops_only_its_job_until_it_is_retired,
    a_damaged_schedule_keeps_the_steps_of_its_period,
    another_jobs_damaged_row_prevents_no_dismissal,
    retiring_a_damaged_job_lists_what_is_due,
}

const IMPOSSIBLE: i64 = i64::MAX;

async fn a_damaged_row_stops_only_its_job_until_it_is_retired<D: Settable>(db: D) {
    for column in ["schedules SET assigned_until", "work SET period_end"] {
        let service = Service::new(db.another().await).await;
        let bill = daily().name("bill").catch_up(9).backoff(HOUR, HOUR);
        let other = Work::cron("0 5 * * *", "UTC").name("other");
        // A new replica, with the job on two leases and another job on the first.
        let work = async |hours: u32| {
            service.wait(HOUR * hours).await;
            let replica = service.scheduler().job(|| service.job(LEASE, bill.clone()));
            let replica = replica.job(|| service.job("tenant", bill.clone()));
            let mut replica = replica.job(|| service.job(LEASE, other.clone())).stepped();
            for _ in 0..3 {
                service.wait(HOUR / 1200).await;
                replica.step().await;
                service.fence.released().await;
            }
            let mut billed = service.billed();
            billed.sort();
            billed
        };
        work(0).await;
        service.fail(Some("down"));
        work(2).await;
        service.fail(None);
        let row = format!("lease_name = '{LEASE}' AND job = 'bill'");
        let damage = format!("UPDATE fenced_job_{column} = {IMPOSSIBLE} WHERE {row}");
        assert_eq!(service.db.sql(damage).await.rows, 1);

        assert_eq!(work(3).await, ["03-19 02:00..03-20 02:00", "03-19 05:00..03-20 05:00"]);
        let (health, cause) = service.status(LEASE).await;
        assert!(health <= Health::Failing && cause.starts_with("rejected: "), "{health} {cause}");
        assert_eq!(work(24).await, ["03-20 02:00..03-21 02:00", "03-20 05:00..03-21 05:00"]);
        assert_eq!(service.status(LEASE).await.0, Health::Overdue, "{column}");
        assert_eq!(service.status("tenant").await.0, Health::Ok);

        service.admin.retire(&lease(), Some("bill"), "it is damaged").await.unwrap();
        work(0).await;
        let billed = work(24).await;
        let both = billed.iter().filter(|it| *it == "03-21 02:00..03-22 02:00").count();
        assert_eq!(both, 2, "{column}: {billed:?}");
        service.admin.dismiss(&lease(), None, None, "the rest").await.unwrap();
        assert_eq!(service.status(LEASE).await.0, Health::Ok, "{column}");
    }
}

async fn a_damaged_schedule_keeps_the_steps_of_its_period<D: Settable>(db: D) {
    let (service, debits) = (Service::new(db).await, Debits::default());
    let work = daily().backoff(HOUR, HOUR);
    for _ in 0..2 {
        debits.work(&service, &work, End::Fails).await;
        service.wait(HOUR * 2).await;
    }
    service.db.sql(format!("UPDATE fenced_job_schedules SET assigned_until = {IMPOSSIBLE}")).await;
    debits.work(&service, &work, End::Succeeds).await;
    service.admin.retire(&lease(), None, "it is damaged").await.unwrap();
    assert_eq!((service.listed().await.len(), service.db.int(RECORDS).await), (1, 1));
    debits.work(&service, &work, End::Succeeds).await;
    service.admin.retry(&Selector::all(), "why", |_| ()).await.unwrap();
    debits.work(&service, &work, End::Succeeds).await;
    assert_eq!((debits.take().len(), service.status(LEASE).await.0), (1, Health::Ok));
}

async fn another_jobs_damaged_row_prevents_no_dismissal<D: Settable>(db: D) {
    let service = Service::new(db).await;
    service.fail(Some("down"));
    for work in [billing().starts("2027-03-19"), Work::cron("0 5 * * *", "UTC").name("other")] {
        service.work(&work).await;
    }
    let damage = format!("UPDATE fenced_job_schedules SET assigned_until = {IMPOSSIBLE}");
    service.db.sql(format!("{damage} WHERE job = 'other'")).await;
    service.wait(DAY).await;
    assert_eq!(service.admin.dismiss(&lease(), Some("bill"), None, "why").await.unwrap(), 1);
}

async fn retiring_a_damaged_job_lists_what_is_due<D: Settable>(db: D) {
    let mut service = Service::new(db).await;
    for hours in [0, 2] {
        service.deploy(HOUR * hours, &billing()).await;
    }
    service.db.sql(format!("UPDATE fenced_job_schedules SET due_after = {IMPOSSIBLE}")).await;
    service.deploy(DAY * 2, &billing()).await;
    service.admin.retire(&lease(), None, "it is damaged").await.unwrap();
    assert_eq!(
        service.listed().await,
        ["03-20 02:00..03-21 02:00 retired x1 0", "03-21 02:00..03-22 02:00 retired x1 0"]
    );
}
