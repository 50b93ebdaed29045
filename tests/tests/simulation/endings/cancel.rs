//! `Admin::cancel`, and its races with a start and a completion.

use fence_runtime::{
    ErrorKind, RunError, RunHandle,
    admin::{CancelOutcome, CancelOutcome::*, Health, HistoryOutcome, HistoryQuery, Selector},
};
use fence_tests::{app::eventually, conformance, parked::HOUR, stepper::Gate};

use super::{Reply::*, *};
use crate::service::{DAY, billing, lease};

conformance! { on postgres, sqlite, mysql, mariadb:
    a_run_is_revoked_and_only_a_retry_starts_it_again,
    other_work_on_the_lease_goes_on,
    an_occurrence_is_cancelled_before_it_is_planned,
    work_without_a_row_is_cancelled_by_its_key,
    a_completion_after_the_confirmation_is_reported,
    a_race_with_a_start_has_one_winner,
}

/// On SQLite, an open transaction blocks the cancellation itself.
mod servers {
    use super::*;
    conformance! { on postgres, mysql, mariadb:
        it_waits_for_an_open_transaction,
        it_waits_for_an_acquire_that_has_not_committed,
    }
}

mod embedded {
    use super::*;
    conformance! { on sqlite: an_open_transaction_blocks_it }
}

const DONE: &str = "SELECT count(*) FROM fenced_job_done";

fn unit(key: &str) -> Selector {
    Selector::all().lease(&lease()).key(key)
}

async fn cancel<D: Settable>(service: &Service<D>, selector: &Selector) -> Vec<CancelOutcome> {
    let results = service.admin.cancel(selector, MINUTE, "wrong account").await.unwrap();
    results.into_iter().map(|it| it.outcome).collect()
}

/// A run that stops at the gate before its last transaction, or inside it.
async fn start<D: Settable>(
    service: &Service<D>,
    work: Work,
    is_inside: bool,
) -> (RunHandle<(), anyhow::Error>, Gate) {
    let gate = Gate::new("the run");
    let inside = gate.clone();
    let job: Bill<D> = job(LEASE, move |ctx| {
        Box::pin(async move {
            if !is_inside {
                inside.stop().await;
            }
            ctx.complete(async |_| {
                inside.stop().await;
                Ok(())
            })
            .await
        })
    });
    let run = service.fence.start(job.work(work)).await.unwrap();
    gate.reached().await;
    (run, gate)
}

async fn a_run_is_revoked_and_only_a_retry_starts_it_again<D: Settable>(db: D) {
    let (service, provider) = (Service::new(db).await, Provider::default());
    let work = &payout().max_attempts(5);
    let (run, gate) = start(&service, work.clone(), false).await;
    assert_eq!(cancel(&service, &Selector::all().job("pay")).await, [Revoked]);
    gate.open();
    assert!(run.await.unwrap_err().is_lost());

    for work in [work, &payout()] {
        let error = service.fence.run(provider.job::<D>(LEASE, work, false)).await.unwrap_err();
        assert!(matches!(&error, RunError::Fence(it) if it.kind() == ErrorKind::Cancelled));
    }
    assert_eq!(provider.after(&service, DAY, work, false).await, [0; 0]);
    assert_eq!((service.status(LEASE).await.0, service.db.int(DONE).await), (Health::Ok, 0));
    assert_eq!(cancel(&service, &Selector::all()).await, []);
    assert_eq!(cancel(&service, &unit("pay")).await, [NotRunning]);
    let entries = service.admin.history(&HistoryQuery::new()).await.unwrap().entries;
    let entries = Vec::from_iter(entries.iter().map(|it| (it.outcome, it.detail.as_deref())));
    assert_eq!(entries, [(HistoryOutcome::Cancel, Some("wrong account"))]);

    assert_eq!(service.admin.retry(&unit("pay"), "why", |_| ()).await.unwrap().requested, 1);
    assert_eq!(service.listed().await, ["pay cancelled x1 1 revoked"]);
    assert_eq!(provider.after(&service, SECOND, work, false).await, [2]);
    assert_eq!(cancel(&service, &unit("pay")).await, [Completed]);
}

async fn other_work_on_the_lease_goes_on<D: Settable>(db: D) {
    let (service, provider) = (Service::new(db).await, Provider::new(&[Fails, Refuses]));
    for key in ["waiting", "listed"] {
        provider.after(&service, SECOND, &Work::once(key).name("pay"), true).await;
    }
    let (run, gate) = start(&service, payout().max_attempts(5), false).await;
    let open = service.admin.open_work(&Selector::all()).await.unwrap();
    let open = Vec::from_iter(open.iter().map(|it| (&*it.work_key, it.running)));
    assert_eq!(open, [("pay", true), ("waiting", false)]);
    assert_eq!(cancel(&service, &unit("waiting")).await, [NotRunning]);
    let error = service.admin.cancel(&unit("wait"), MINUTE, "why").await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Config);
    gate.open();
    run.await.unwrap();
    assert_eq!(service.listed().await, ["listed given_up x1 1 failed: closed account"]);
    assert_eq!(service.db.int("SELECT count(*) FROM fenced_job_steps").await, 2);
}

async fn an_occurrence_is_cancelled_before_it_is_planned<D: Settable>(db: D) {
    let (service, work) = (Service::new(db).await, &billing().catch_up(3));
    service.work(work).await;
    service.wait(DAY + HOUR * 2).await;
    assert_eq!(cancel(&service, &unit("2027-03-20T02:00:00")).await, [NotRunning]);
    let future = "2027-03-22T02:00:00";
    service.admin.cancel_unknown_work(&lease(), "bill", future, MINUTE, "why").await.unwrap_err();
    service.work(work).await;
    service.wait(DAY).await;
    service.work(work).await;
    assert_eq!(service.billed(), ["03-20 02:00..03-21 02:00", "03-21 02:00..03-22 02:00"]);
    assert_eq!((service.status(LEASE).await.0, service.listed().await.len()), (Health::Ok, 0));
}

async fn work_without_a_row_is_cancelled_by_its_key<D: Settable>(db: D) {
    let (service, provider) = (Service::new(db).await, Provider::default());
    let cancel = async |lease: &str| {
        let lease = lease.parse().unwrap();
        let results = service.admin.cancel_unknown_work(&lease, "pay", "pay", MINUTE, "why").await;
        results.unwrap()[0].outcome
    };
    let (run, gate) = start(&service, payout(), false).await;
    assert_eq!((cancel(LEASE).await, cancel("new").await), (Revoked, NotRunning));
    gate.open();
    assert!(run.await.unwrap_err().is_lost());
    for lease in [LEASE, "new"] {
        service.fence.run(provider.job::<D>(lease, &payout(), false)).await.unwrap_err();
    }
    assert_eq!((provider.calls().len(), service.db.int(DONE).await), (0, 0));
}

async fn a_completion_after_the_confirmation_is_reported<D: Settable>(db: D) {
    let service = Service::new(db).await;
    let (run, gate) = start(&service, payout().max_attempts(5), false).await;
    let shown = service.admin.open_work(&Selector::all()).await.unwrap();
    gate.open();
    run.await.unwrap();
    let (run, gate) = start(&service, Work::once("unseen").max_attempts(5), false).await;
    let results = service.admin.cancel_work(&shown, MINUTE, "why").await.unwrap();
    assert_eq!(Vec::from_iter(results.iter().map(|it| it.outcome)), [Completed]);
    gate.open();
    run.await.unwrap();
}

async fn it_waits_for_an_open_transaction<D: Settable>(db: D) {
    let service = &Service::new(db).await;
    let (run, gate) = start(service, payout().max_attempts(5), true).await;
    let error = service.admin.cancel(&Selector::all(), Duration::ZERO, "why").await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unknown);

    // The repetition finds the unit again, although it is dismissed by now.
    let shown = service.admin.open_work(&Selector::all()).await.unwrap();
    let commit = async {
        let dismissed = "SELECT count(*) FROM fenced_job_work WHERE state = 'dismissed'";
        eventually("it is dismissed", async || service.db.int(dismissed).await == 1).await;
        gate.open();
    };
    let (results, ()) = tokio::join!(service.admin.cancel_work(&shown, MINUTE, "why"), commit);
    assert_eq!(results.unwrap()[0].outcome, Completed);
    run.await.unwrap();
}

/// Such an acquire may have checked the row before it was cancelled, and changes no row itself.
async fn it_waits_for_an_acquire_that_has_not_committed<D: Settable>(db: D) {
    for work in [payout(), Work::every(DAY, Duration::ZERO).name("pay")] {
        let (service, provider) =
            (Service::new(db.another().await).await, Provider::new(&[Fails; 2]));
        for work in [work, Work::once("later").name("other")] {
            provider.after(&service, SECOND, &work, false).await;
        }
        let shown = &service.admin.open_work(&Selector::all().job("pay")).await.unwrap();
        let mut acquire = service.db.session("an acquire").await;
        acquire.ok("BEGIN").await;
        let raise = "UPDATE fenced_job_leases SET fence_token = fence_token + 1";
        acquire.ok(format!("{raise} WHERE lease_name = '{LEASE}'")).await;
        let error = service.admin.cancel_work(shown, Duration::ZERO, "why").await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Unknown);
        acquire.ok("ROLLBACK").await;
        let results = service.admin.cancel_work(shown, MINUTE, "why").await.unwrap();
        assert_eq!(results[0].outcome, NotRunning);
    }
}

async fn an_open_transaction_blocks_it<D: Settable>(db: D) {
    let service = &Service::new(db).await;
    let (run, gate) = start(service, payout().max_attempts(5), true).await;
    let error = service.admin.cancel(&Selector::all(), Duration::ZERO, "why").await.unwrap_err();
    assert!(error.to_string().contains("the work may go on"), "{error}");
    gate.open();
    run.await.unwrap();
}

/// The interleavings are left to chance here; the tests above drive each order.
async fn a_race_with_a_start_has_one_winner<D: Settable>(db: D) {
    let (service, provider) = (&Service::new(db).await, &Provider::default());
    for round in 0..fence_tests::rounds().min(12) {
        let (name, work) = (&round.to_string(), payout());
        let work = if round % 2 == 0 { work.max_attempts(5) } else { work };
        let done = || service.db.int(format!("{DONE} WHERE lease_name = '{name}'"));
        let cancel = async {
            let lease = &name.parse().unwrap();
            let results = service.admin.cancel_unknown_work(lease, "pay", "pay", MINUTE, "why");
            (results.await.unwrap()[0].outcome, done().await)
        };
        let run = async {
            tokio::time::sleep(Duration::from_millis(2) * round as u32).await;
            service.fence.run(provider.job::<D>(name, &work, round % 3 == 0)).await
        };
        let ((outcome, done_then), ran) = tokio::join!(cancel, run);
        assert_eq!((done_then, done().await), (i64::from(outcome == Completed), done_then));
        assert_eq!(ran.is_ok(), outcome == Completed, "{ran:?}");
    }
}
