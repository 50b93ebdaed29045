//! A holder is killed while the database's clock is a year ahead, and the clock is then corrected.

use std::{future::pending, time::Duration};

use fence_runtime::{
    Work,
    admin::{Health, Selector, StatusQuery},
};
use fence_tests::{
    app::eventually,
    conformance,
    jobs::{job, token_of},
    parked::HOUR,
    stepper::within,
};

use crate::{
    clock::Settable,
    service::{Bill, DAY, LEASE, Service, daily, lease},
};

conformance! { on postgres, sqlite, mysql, mariadb:
    a_continuous_job_is_overdue_until_its_lease_is_revoked,
    a_lease_is_overdue_a_day_after_its_last_renewal,
    a_small_correction_is_no_alarm,
}

const YEAR: Duration = Duration::from_hours(365 * 24);
const MINUTE: Duration = Duration::from_secs(60);

/// With this TTL no renewal falls into the test, as if the holder were dead.
fn endless<D: Settable>() -> Bill<D> {
    job(LEASE, |_| Box::pin(pending())).ttl(DAY)
}

/// The status, the counts of `--check` and the gauges of the jobs must agree.
async fn assert_overdue<D: Settable>(service: &Service<D>, job: Option<&str>) {
    let report = service.admin.lease(&lease()).await.unwrap().unwrap();
    assert_eq!(report.health, Health::Overdue);
    let cause = report.cause.unwrap();
    assert!(cause.starts_with("hung: ") && cause.ends_with("`fence revoke bill -m REASON`"));
    assert_eq!(service.admin.counts(&StatusQuery::new()).await.unwrap().overdue, 1);
    let mut jobs = service.admin.jobs(&Selector::all()).await.unwrap().jobs;
    jobs.retain(|it| it.health.needs_operator());
    let jobs = Vec::from_iter(jobs.iter().map(|it| (it.job.as_deref(), it.overdue, it.late)));
    assert_eq!(jobs, [(job, 1, 1)]);
}

async fn a_continuous_job_is_overdue_until_its_lease_is_revoked<D: Settable>(db: D) {
    let service = Service::new(db).await;
    service.wait(YEAR).await;
    let relay = || endless::<D>().work(Work::unnamed().name("relay"));
    service.scheduler().continuous(relay).spawn();
    let held = "SELECT count(*) FROM fenced_job_work WHERE state = 'running'";
    eventually("it runs", async || service.db.int(held).await == 1).await;
    assert_eq!(service.status(LEASE).await.0, Health::Running);

    service.rewind(YEAR).await;
    assert_overdue(&service, Some("relay")).await;
    assert!(service.status(LEASE).await.1.contains("fence revoke"));

    service.admin.revoke(&lease(), MINUTE, "the clock was wrong").await.unwrap();
    let revoked = service.db.fence_token(LEASE).await;
    let successor = service.db.builder(service.pool.clone()).build().await.unwrap();
    successor.scheduler().continuous(relay).poll_interval(Duration::from_millis(20)).spawn();
    within("it runs again", async {
        while service.db.fence_token(LEASE).await == revoked {
            service.wait(Duration::from_secs(1)).await;
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    })
    .await;
    assert!(!service.status(LEASE).await.0.needs_operator());
}

/// A renewal after the correction shows that the holder is alive, but keeps the distant expiry.
async fn a_lease_is_overdue_a_day_after_its_last_renewal<D: Settable>(db: D) {
    let service = Service::new(db).await;
    // The lease also has a schedule, whose work rows do not report the run below.
    service.work(&daily().name("bill")).await;
    service.admin.retire(&lease(), None, "it was removed").await.unwrap();
    service.wait(YEAR).await;
    let _run = service.fence.start(endless::<D>()).await.unwrap();
    service.rewind(YEAR).await;
    assert_overdue(&service, None).await;

    // Stands for the holder's last renewal: the other lease has the corrected time.
    service.fence.run(token_of("other")).await.unwrap();
    let now = "SELECT t FROM (SELECT min(renewed_at) AS t FROM fenced_job_leases) earliest";
    service.db.sql(format!("UPDATE fenced_job_leases SET renewed_at = ({now})")).await;
    service.wait(DAY - HOUR).await;
    assert_eq!(service.status(LEASE).await.0, Health::Running);
    service.wait(HOUR * 2).await;
    assert_overdue(&service, None).await;
}

async fn a_small_correction_is_no_alarm<D: Settable>(db: D) {
    let service = Service::new(db).await;
    let _run = service.fence.start(endless::<D>()).await.unwrap();
    service.rewind(MINUTE / 2).await;
    let report = service.admin.lease(&lease()).await.unwrap().unwrap();
    assert_eq!((report.health, report.cause), (Health::Running, None));
    service.rewind(MINUTE).await;
    assert_overdue(&service, None).await;
}
