//! `once` work is required, whoever starts it and whichever options it has.

use std::{future::pending, sync::Arc, time::Duration};

use fence_runtime::{Backend, FenceCtx, admin::Health, fenced_job};
use fence_tests::{conformance, parked::HOUR};
use futures_util::future::join_all;
use tokio::sync::Notify;

use crate::{
    clock::Settable,
    service::{DAY, Service, WORK_ROWS},
};

conformance! { on sqlite, postgres, mysql, mariadb:
    the_work_of_a_holder_that_never_returns_is_listed,
    started_work_is_listed_however_it_ends,
    work_that_a_shutdown_drops_is_listed,
    optional_work_is_not_listed,
    a_lease_that_is_held_for_other_work_is_no_skip,
    replicas_that_race_for_the_same_work_skip_it,
    two_functions_with_one_name_can_share_a_lease,
}

const LEASE: &str = "admin:reconciliation";

#[derive(Clone)]
enum End {
    Succeeds,
    Fails,
    Panics,
    /// It notifies the test first.
    Hangs(Arc<Notify>),
}

#[fenced_job(lease = "admin:reconciliation", once = "{run}")]
async fn reconcile<DB: Backend>(ctx: &FenceCtx<DB>, run: i64, end: End) -> anyhow::Result<()> {
    match end {
        End::Succeeds => ctx.complete(async |_| Ok(())).await,
        End::Fails => anyhow::bail!("the bank is closed"),
        End::Panics => panic!("the ledger is broken"),
        End::Hangs(has_started) => {
            has_started.notify_one();
            pending().await
        }
    }
}

#[fenced_job(lease = "admin:reconciliation", once = "optional:{run}", required = false)]
async fn optional<DB: Backend>(_: &FenceCtx<DB>, run: i64, succeeds: bool) -> anyhow::Result<()> {
    anyhow::ensure!(succeeds, "the bank is closed");
    Ok(())
}

#[fenced_job(lease = "admin:reconciliation", once = "waits", wait = "100ms")]
async fn waits<DB: Backend>(_: &FenceCtx<DB>) -> anyhow::Result<()> {
    Ok(())
}

#[fenced_job(lease = "admin:reconciliation")]
async fn without_key<DB: Backend>(_: &FenceCtx<DB>) -> anyhow::Result<()> {
    Ok(())
}

/// Starts work that keeps its lease until the test ends.
async fn hang<D: Settable>(service: &Service<D>, run: i64) {
    let has_started = Arc::new(Notify::new());
    service.fence.start(reconcile(run, End::Hangs(has_started.clone()))).await.unwrap();
    has_started.notified().await;
}

async fn listed_keys<D: Settable>(service: &Service<D>) -> Vec<String> {
    let listed = service.listed().await;
    let mut keys = Vec::from_iter(listed.iter().map(|it| it.split(' ').next().unwrap().to_owned()));
    keys.sort();
    keys
}

async fn the_work_of_a_holder_that_never_returns_is_listed<D: Settable>(db: D) {
    let mut service = Service::new(db).await;
    hang(&service, 7).await;
    service.restart().await;
    assert!(service.fence.run(reconcile(7, End::Succeeds)).await.unwrap_err().is_skipped());
    assert!(service.admin.check().await.unwrap().is_ok());

    // The lease expires after a day.
    service.wait(DAY + HOUR).await;
    assert_eq!(listed_keys(&service).await, ["7"]);
    assert!(!service.admin.check().await.unwrap().is_ok());

    // Other work on the lease does not make up for it.
    service.fence.run(reconcile(8, End::Succeeds)).await.unwrap();
    assert_eq!(listed_keys(&service).await, ["7"]);
    service.fence.run(reconcile(7, End::Succeeds)).await.unwrap();
    assert!(service.admin.check().await.unwrap().is_ok());
    assert_eq!(service.db.int(WORK_ROWS).await, 0);
}

async fn started_work_is_listed_however_it_ends<D: Settable>(db: D) {
    let service = Service::new(db).await;
    service.fence.start(reconcile(1, End::Fails)).await.unwrap().await.unwrap_err();
    let panics = service.fence.start(reconcile(2, End::Panics)).await.unwrap();
    assert!(tokio::spawn(panics).await.unwrap_err().is_panic());
    let has_started = Arc::new(Notify::new());
    tokio::select! {
        _ = service.fence.run(reconcile(3, End::Hangs(has_started.clone()))) => unreachable!(),
        () = has_started.notified() => {}
    }
    service.fence.released().await;
    assert!(service.admin.check().await.unwrap().is_ok(), "the service may still retry it");

    service.wait(HOUR).await;
    assert_eq!(listed_keys(&service).await, ["1", "2", "3"]);
    assert!(!service.admin.check().await.unwrap().is_ok());
}

async fn work_that_a_shutdown_drops_is_listed<D: Settable>(db: D) {
    let service = Service::new(db).await;
    hang(&service, 7).await;
    assert_eq!(service.fence.shutdown(Duration::ZERO).await.len(), 1);
    service.wait(HOUR).await;
    assert_eq!(listed_keys(&service).await, ["7"]);
}

async fn optional_work_is_not_listed<D: Settable>(db: D) {
    let service = Service::new(db).await;
    service.fence.run(optional(1, false)).await.unwrap_err();
    service.wait(DAY).await;
    assert_eq!(service.listed().await, [""; 0]);
    assert!(service.admin.check().await.unwrap().is_ok());

    service.fence.run(optional(2, true)).await.unwrap();
    assert_eq!(service.status(LEASE).await.0, Health::Ok);
    hang(&service, 7).await;
    assert!(service.fence.run(optional(3, true)).await.unwrap_err().is_skipped());
}

async fn a_lease_that_is_held_for_other_work_is_no_skip<D: Settable>(db: D) {
    let service = Service::new(db).await;
    let fence = &service.fence;
    // Work 6 has a row, but the holder is not working on it.
    fence.run(reconcile(6, End::Fails)).await.unwrap_err();
    fence.run(reconcile(5, End::Succeeds)).await.unwrap();
    hang(&service, 8).await;
    let errors = [
        fence.run(reconcile(7, End::Succeeds)).await.unwrap_err().to_string(),
        fence.run(reconcile(6, End::Succeeds)).await.unwrap_err().to_string(),
        fence.start(reconcile(7, End::Succeeds)).await.unwrap_err().to_string(),
        fence.run(waits()).await.unwrap_err().to_string(),
    ];
    let other = fence.run(reconcile(7, End::Succeeds)).await.unwrap_err();
    assert!(!other.is_skipped() && !other.is_contended(), "{other}");
    assert!(errors.iter().all(|it| it.contains("held for other work")), "{errors:#?}");

    let same = fence.run(reconcile(8, End::Succeeds)).await.unwrap_err();
    assert!(same.is_skipped() && same.is_contended(), "{same}");
    assert!(fence.run(reconcile(5, End::Succeeds)).await.unwrap_err().is_done());
    assert!(fence.run(without_key()).await.unwrap_err().is_skipped());
}

/// Each call reads its work before any of them has the lease, and the winner may end at any time.
async fn replicas_that_race_for_the_same_work_skip_it<D: Settable>(db: D) {
    let service = Service::new(db).await;
    for run in 0..20 {
        let calls = (0..4).map(|_| service.fence.run(reconcile(run, End::Succeeds)));
        let errors = Vec::from_iter(join_all(calls).await.into_iter().filter_map(Result::err));
        assert!(errors.len() == 3 && errors.iter().all(|it| it.is_skipped()), "{errors:#?}");
        service.fence.released().await;
    }
}

mod refunds {
    use super::*;

    #[fenced_job(lease = "admin:reconciliation", once = "refunds:{run}")]
    pub async fn reconcile<DB: Backend>(_: &FenceCtx<DB>, run: i64) -> anyhow::Result<()> {
        Ok(())
    }
}

async fn two_functions_with_one_name_can_share_a_lease<D: Settable>(db: D) {
    let service = Service::new(db).await;
    for run in 0..3 {
        service.fence.run(reconcile(run, End::Succeeds)).await.unwrap();
        service.fence.run(refunds::reconcile(run)).await.unwrap();
    }
}
