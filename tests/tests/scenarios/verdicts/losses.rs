//! A job continues after its `max_runtime`, or after the deadline of its lease.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
};

use fence_runtime::{ErrorKind, OnLost, RunError};
use fence_tests::{jobs::token_of, parked::Parked, stepper::Gate};

use super::*;

conformance! { on postgres, sqlite, mysql, mariadb:
    no_effect_starts_after_an_overrun,
    a_failure_after_a_freeze_reports_the_takeover,
    a_failure_after_a_freeze_without_a_takeover_is_the_jobs,
}

const SECOND: Duration = Duration::from_secs(1);

async fn no_effect_starts_after_an_overrun<D: TestDb>(db: D) {
    let app = App::new(db).await;
    let was_called = Arc::new(AtomicBool::new(false));
    let provider = was_called.clone();
    let late = app.payout(|ctx| {
        Box::pin(async move {
            ctx.lost().await;
            let transfer = ctx.effect("transfer", async |_| {
                provider.store(true, SeqCst);
                Ok(())
            });
            transfer.await
        })
    });
    let ended = app.fence.run(late.max_runtime(SECOND).on_lost(OnLost::Signal)).await;
    assert!(!was_called.load(SeqCst), "the provider was called");
    let Err(RunError::Lost { job: Some(error), .. }) = ended else { panic!("{ended:?}") };
    assert_eq!(error.kind(), ErrorKind::Lost);
}

struct Thawed {
    error: RunError<Error>,
    /// How often the run itself has logged the loss.
    logged_losses: usize,
}

/// A process thaws after its deadline, and its job fails before its renewal thread wakes.
async fn time_out_after<D: TestDb>(app: &App<D>, meanwhile: impl Future<Output = ()>) -> Thawed {
    let earlier = log::lease("earlier");
    let freeze = log::freeze_keeper_at(&earlier);
    tokio::spawn(app.fence.run(token_of(earlier)));
    freeze.reached().await;

    let gate = Gate::new("after the deadline");
    let in_job = gate.clone();
    let calling = app.payout(|ctx| {
        Box::pin(async move {
            while !ctx.remaining().is_zero() {
                tokio::time::sleep(ctx.remaining()).await;
            }
            in_job.stop().await;
            Err(sqlx::Error::Io(io::ErrorKind::TimedOut.into()).into())
        })
    });
    let run = tokio::spawn(app.fence.run(calling.ttl(SECOND * 2).wait(HOUR)));
    gate.reached().await;
    meanwhile.await;
    gate.open();
    eventually("the run is judged", async || !app.logged("the job has ").is_empty()).await;
    let lines = log::about(&app.lease);
    let logged_losses = lines.iter().filter(|line| line.message == "lease lost").count();
    drop(freeze);
    Thawed { error: run.await.unwrap().unwrap_err(), logged_losses }
}

async fn a_failure_after_a_freeze_reports_the_takeover<D: TestDb>(db: D) {
    let app = App::new(db).await;
    let other = app.db.fence_as("other").await;
    let take_over = async {
        app.db.expire(&app.lease).await;
        other.run(token_of(&app.lease).ttl(HOUR)).await.unwrap();
    };
    let Thawed { error, logged_losses } = time_out_after(&app, take_over).await;
    assert!(matches!(error, RunError::Lost { job: Some(_), .. }), "{error:?}");
    assert_eq!(logged_losses, 1);
}

async fn a_failure_after_a_freeze_without_a_takeover_is_the_jobs<D: TestDb>(db: D) {
    let app = App::new(db).await;
    let other = app.db.fence_as("other").await;
    let long_lease = Parked::start(&other, "long", HOUR).await;
    // As if a renewal had reached the database just before the freeze.
    let renew = async {
        let copy_expiry = "UPDATE fenced_job_leases SET leased_until =
            (SELECT latest FROM (SELECT max(leased_until) AS latest FROM fenced_job_leases) l)";
        app.db.sql(copy_expiry).await;
    };
    let Thawed { error, logged_losses } = time_out_after(&app, renew).await;
    assert!(matches!(error, RunError::Job(_)), "{error:?}");
    assert_eq!(logged_losses, 0);
    long_lease.end().await;
}
