//! `fence cancel`.

use std::{future::pending, time::Duration};

use fence_runtime::{Error, Fence, RunHandle, Work};
use fence_tests::{
    conformance,
    jobs::{job, token_of},
    parked::{HOUR, OFTEN},
    servers::{PostgresDb, SqliteDb, TestDb},
    stepper::{Gate, within},
};

use crate::support::fence;

conformance! { on sqlite: it_shows_confirms_and_reports, unknown_work_needs_force }

mod servers {
    fence_tests::conformance! { on postgres: an_open_transaction_is_reported }
    use super::an_open_transaction_is_reported;
}

fn payout(key: &str) -> Work {
    Work::once(key).name("pay").max_attempts(5)
}

async fn hanging<D: TestDb>(service: &Fence<D::Db>, work: Work) -> RunHandle<(), Error> {
    let job = job("account", |_| Box::pin(pending()));
    service.start(job.ttl(HOUR).renew(OFTEN).work(work)).await.unwrap()
}

async fn it_shows_confirms_and_reports(db: SqliteDb) {
    let (service, url) = (db.fence().await, db.url());
    service.run(token_of("account").work(payout("payout:1"))).await.unwrap();
    let run = hanging::<SqliteDb>(&service, payout("payout:12")).await;
    let shown = fence(url, "cancel --job pay --dry-run --json", 0);
    assert_eq!(
        (shown.each("work", "work_key"), shown.each("work", "running")),
        (vec!["payout:12".into()], vec![true.into()])
    );
    fence(url, "cancel account -m why", 4).has(&["payout:12", "yes"]);
    fence(url, "cancel account payout:1 -m why --yes", 1).has(&["Too late: payout:1 on account"]);
    fence(url, "cancel account payout -m why --yes", 2).has(&["no open work", "--force"]);
    assert!(!run.is_finished());

    let report = fence(url, "cancel account payout:12 -m mistake --yes --json", 0);
    assert_eq!(report.each("work", "outcome"), ["revoked"]);
    assert!(within("the run ends", run).await.unwrap_err().is_lost());
    fence(url, "history account", 0).has(&["cancel", "mistake", "on-call"]);
    fence(url, "status --check", 0);
    fence(url, "cancel --all -m why --yes", 0).has(&["No due or running work"]);
    fence(url, "retry account --key payout:12 -m why --yes", 0).has(&["dismissed or cancelled"]);
    service.run(token_of("account").work(payout("payout:12"))).await.unwrap();
}

async fn unknown_work_needs_force(db: SqliteDb) {
    let (service, url) = (db.fence().await, db.url());
    fence(url, "cancel account payout:1 -m why --yes", 2).has(&["--force"]);
    fence(url, "cancel account payout:1 --force -m why --yes", 2).has(&["--job"]);
    fence(url, "cancel account payout:1 --job pay --force -m why", 4);
    fence(url, "cancel account payout:1 --job pay --force -m why --yes", 0).has(&["Cancelled 1"]);
    let error = service.run(token_of("account").work(payout("payout:1"))).await.unwrap_err();
    assert!(error.to_string().contains("has cancelled"), "{error}");
}

async fn an_open_transaction_is_reported(db: PostgresDb) {
    let (service, gate) = (db.fence().await, Gate::new("inside the transaction"));
    let inside = gate.clone();
    let job = job("account", move |ctx| {
        Box::pin(ctx.complete(async move |_| {
            inside.stop().await;
            Ok::<_, Error>(())
        }))
    });
    let run = service.start(job.ttl(HOUR).work(payout("payout:1"))).await.unwrap();
    gate.reached().await;
    fence(db.url(), "cancel account -m why --yes --wait 0s", 5).has(&["may still commit"]);
    gate.open();
    run.await.unwrap();
    fence(db.url(), "cancel account payout:1 -m why --yes", 1).has(&["is done"]);
    service.shutdown(Duration::ZERO).await;
}
