//! The row of each job, and the picture of its periods.

use std::time::Duration;

use fence_runtime::{
    Work,
    admin::{Health, Selector},
};
use fence_tests::{conformance, parked::HOUR};

use crate::{
    clock::Settable,
    service::{DAY, Service, bill, billing},
    world::{START, seconds},
};

conformance! { on postgres, sqlite, mysql, mariadb:
    each_job_has_its_own_sums,
    recent_periods_show_an_outage,
    an_occurrence_is_described_before_its_rerun,
}

async fn each_job_has_its_own_sums<D: Settable>(db: D) {
    let service = Service::after_outage(db).await;
    let (admin, fence) = (&service.admin, &service.fence);
    let billed_at = service.summary().await.last_success.unwrap();
    assert_eq!((seconds(billed_at) - START) / 3600, 72);

    // Billing fails while another job on its leases succeeds.
    service.wait(DAY).await;
    service.fail(Some("no rates"));
    service.work_for(3, &billing()).await;
    service.fail(None);
    service.work_for(4, &Work::every(DAY * 30, Duration::ZERO).name("report")).await;
    fence.run(service.job("plain", Work::unnamed())).await.unwrap();
    service.wait(HOUR).await;
    service.fail(Some("a plain job on a lease with a schedule"));
    fence.run(service.job("t3", Work::unnamed())).await.unwrap_err();
    admin.pause(&"t0".parse().unwrap(), "why").await.unwrap();
    service.wait(DAY).await;

    let jobs = admin.jobs(&Selector::all()).await.unwrap().jobs;
    let rows = Vec::from_iter(jobs.iter().map(|it| {
        let health = Vec::from_iter(Health::ALL.iter().map(|health| it.count(*health)));
        let name = it.job.as_deref().unwrap_or("-");
        format!(
            "{name} {health:?} late {} paused {} owes {}",
            it.late, it.with_pause, it.unfinished
        )
    }));
    let expected = [
        "bill [3, 0, 0, 0, 0, 0] late 2 paused 1 owes 9",
        "- [0, 0, 1, 0, 0, 1] late 0 paused 0 owes 0",
        "report [0, 0, 0, 1, 0, 3] late 0 paused 1 owes 0",
    ];
    assert_eq!(rows, expected);
    assert_eq!(jobs[0].last_success, Some(billed_at));
    assert_eq!((seconds(jobs[2].next_run.unwrap()) - START + 1800) % (24 * 3600), 0);
    assert_eq!(admin.jobs(&bill().prefix("t1")).await.unwrap().jobs[0].unfinished, 3);
}

async fn recent_periods_show_an_outage<D: Settable>(db: D) {
    let service = Service::after_outage(db).await;
    // Another job's records on the same leases do not count.
    service.work_for(3, &Work::every(HOUR, Duration::ZERO).name("report")).await;
    service
        .admin
        .retry(&bill().prefix("t0").key_prefix("2027-03-21"), "why", |_| ())
        .await
        .unwrap();
    service.work_for(3, &billing()).await;
    service.wait(DAY * 2).await;
    service.fail(Some("it has attempts left"));
    service.work_for(1, &billing().max_attempts(99)).await;

    let recent = service.admin.recent_periods("bill").await.unwrap();
    assert_eq!(recent.schedule.unwrap(), "0 2 * * * UTC");
    let row = |it: &fence_runtime::admin::PeriodCounts| {
        format!("{} {:?}", &it.work_key[5..10], [it.done, it.running, it.failed, it.unfinished])
    };
    let expected = [
        "03-20 [0, 0, 0, 3]",
        "03-21 [1, 0, 0, 2]",
        "03-22 [3, 0, 0, 0]",
        "03-23 [0, 0, 0, 1]",
        "03-24 [0, 0, 1, 0]",
    ];
    assert_eq!(Vec::from_iter(recent.periods.iter().map(row)), expected);
}

async fn an_occurrence_is_described_before_its_rerun<D: Settable>(db: D) {
    let (service, lease) = (Service::after_outage(db).await, &"t0".parse().unwrap());
    let describe = async |key| service.admin.occurrence(lease, None, key).await.unwrap();
    let (failed, done) = (describe("2027-03-21").await, describe("2027-03-22").await);
    assert_eq!(failed.last_outcome, "unfinished, given_up: failed: 503 for order 10002");
    assert_eq!((&*failed.work_key, failed.period_end), ("2027-03-21T02:00:00", done.period_start));
    assert_eq!((failed.has_succeeded, done.has_succeeded), (false, true));

    // A job with `required = true` has no extra runs.
    let accepts_trigger =
        async || service.admin.lease(lease).await.unwrap().unwrap().jobs[0].accepts_trigger;
    assert!(!accepts_trigger().await);
    service.wait(DAY).await;
    assert!(accepts_trigger().await);
}
