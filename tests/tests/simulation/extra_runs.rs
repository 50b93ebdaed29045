//! A trigger starts no extra run of a required job, whichever option makes it required.

use fence_runtime::Work;
use fence_tests::conformance;

use crate::{
    clock::Settable,
    service::{DAY, REQUESTS, Service, daily, lease},
};

conformance! { on sqlite, postgres, mysql, mariadb:
    a_job_with_catch_up_gets_no_extra_run,
    a_pending_extra_run_ends_when_its_job_becomes_required,
}

async fn after_a_period<D: Settable>(db: D, work: &Work) -> Service<D> {
    let mut service = Service::new(db).await;
    service.work(work).await;
    service.deploy(DAY, work).await;
    service
}

async fn a_job_with_catch_up_gets_no_extra_run<D: Settable>(db: D) {
    let service = after_a_period(db, &daily().catch_up(3)).await;
    let error = service.admin.trigger(&lease(), None, "again").await.unwrap_err().to_string();
    assert!(error.contains("has no extra runs") && error.contains("`rerun`"), "{error}");
    assert_eq!(service.db.int(REQUESTS).await, 0);
}

async fn a_pending_extra_run_ends_when_its_job_becomes_required<D: Settable>(db: D) {
    let service = after_a_period(db, &daily().required(false)).await;
    service.admin.trigger(&lease(), None, "again").await.unwrap();
    service.work(&daily().catch_up(3)).await;
    assert_eq!(service.db.int(REQUESTS).await, 0);
    let extra_runs = "SELECT count(*) FROM fenced_job_done WHERE work_key LIKE 'request/%'";
    assert_eq!(service.db.int(extra_runs).await, 0);
}
