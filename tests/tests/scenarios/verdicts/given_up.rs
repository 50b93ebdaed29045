//! Work that fence gives up, because a retry would repeat what has happened.

use std::future::pending;

use fence_runtime::testing::make_due;
use fence_tests::{stepper::within, witness::real_time};
use tokio::sync::oneshot;

use super::*;

conformance! { on postgres, sqlite, mysql, mariadb:
    the_reason_names_an_unstorable_step,
    the_reason_names_an_unstorable_effect,
    an_unstorable_effect_is_given_up_after_an_overrun,
    an_unstorable_effect_is_given_up_after_a_dropped_run,
    an_unstorable_effect_is_given_up_after_an_expiry,
}

/// SQLite rejects a job's own COMMIT.
mod raw_commit {
    use super::*;

    conformance! { on postgres, mysql, mariadb:
        the_reason_names_a_raw_commit,
        a_raw_commit_is_given_up_after_an_overrun,
        a_raw_commit_is_given_up_after_a_dropped_run,
    }
}

const MAX_RUNTIME: Duration = Duration::from_secs(3);

type Mistake<D> = fn(&Ctx<D>) -> Body<'_, (), Error>;

fn raw_commit<D: TestDb>(ctx: &Ctx<D>) -> Body<'_, (), Error> {
    Box::pin(ctx.step("debit", async |tx| {
        tx.terminal(sqlx::query(INSERT)).await?;
        D::run(tx.connection(), "COMMIT").await.unwrap();
        Ok(())
    }))
}

fn unstorable_step<D: TestDb>(ctx: &Ctx<D>) -> Body<'_, (), Error> {
    Box::pin(async { ctx.step("rate", async |_| Ok(Some(f64::NAN))).await.map(drop) })
}

fn unstorable_effect<D: TestDb>(ctx: &Ctx<D>) -> Body<'_, (), Error> {
    Box::pin(async { ctx.effect("transfer", async |_| Ok(Some(f64::NAN))).await.map(drop) })
}

async fn assert_given_up<D: TestDb>(app: &App<D>) {
    app.fence.released().await;
    let stored = app.db.text("SELECT state FROM fenced_job_work").await;
    assert_eq!(stored.as_deref(), Some("unfinished"));
    let cause = app.db.text("SELECT cause FROM fenced_job_work").await;
    assert_eq!(cause.as_deref(), Some("given_up"));

    make_due(&app.fence, &app.lease.parse().unwrap()).await.unwrap();
    let retry = || app.payout(|_| Box::pin(async { Ok(()) }));
    assert_eq!(app.fence.scheduler().job(retry).run_due().await.unwrap().succeeded, 0);
    assert_eq!(app.logged("work given up").len(), 1);
}

async fn assert_reason<D: TestDb>(db: D, mistake: Mistake<D>, part: &str) {
    let app = App::new(db).await;
    app.fence.run(app.payout(mistake)).await.unwrap_err();
    assert_given_up(&app).await;
    let logged = app.logged("work given up").remove(0).message;
    let stored = app.db.text("SELECT detail FROM fenced_job_history WHERE outcome = 'given_up'");
    for reason in [logged, stored.await.unwrap()] {
        assert!(reason.contains(part) && !reason.contains("asked for no retry"), "{reason}");
    }
}

/// A job that ignores the error of its mistake, sends it to the test, and never ends.
fn hanging<D: TestDb>(app: &App<D>, mistake: Mistake<D>) -> (Payout<D>, oneshot::Receiver<Error>) {
    let (sender, ignored) = oneshot::channel();
    let job = app.payout(move |ctx| {
        Box::pin(async move {
            sender.send(mistake(ctx).await.unwrap_err()).unwrap();
            pending().await
        })
    });
    (job, ignored)
}

async fn overrun_after<D: TestDb>(db: D, mistake: Mistake<D>) {
    let app = App::new(db).await;
    real_time(&app.db, MAX_RUNTIME).await;
    let (job, ignored) = hanging(&app, mistake);
    within("the job is dropped", app.fence.run(job.max_runtime(MAX_RUNTIME))).await.unwrap_err();
    assert!(!ignored.await.unwrap().is_lost());
    assert_given_up(&app).await;
}

async fn drop_the_run_after<D: TestDb>(db: D, mistake: Mistake<D>) {
    let app = App::new(db).await;
    let (job, ignored) = hanging(&app, mistake);
    tokio::select! {
        ended = app.fence.run(job) => panic!("{ended:?}"),
        error = ignored => assert!(!error.unwrap().is_lost()),
    }
    assert_given_up(&app).await;
}

async fn the_reason_names_a_raw_commit<D: TestDb>(db: D) {
    assert_reason(db, raw_commit::<D>, "COMMIT").await;
}

async fn the_reason_names_an_unstorable_step<D: TestDb>(db: D) {
    assert_reason(db, unstorable_step::<D>, "cannot be stored").await;
}

async fn the_reason_names_an_unstorable_effect<D: TestDb>(db: D) {
    assert_reason(db, unstorable_effect::<D>, "cannot be stored").await;
}

async fn an_unstorable_effect_is_given_up_after_an_overrun<D: TestDb>(db: D) {
    overrun_after(db, unstorable_effect::<D>).await;
}

async fn an_unstorable_effect_is_given_up_after_a_dropped_run<D: TestDb>(db: D) {
    drop_the_run_after(db, unstorable_effect::<D>).await;
}

async fn an_unstorable_effect_is_given_up_after_an_expiry<D: TestDb>(db: D) {
    let app = App::new(db).await;
    let (job, ignored) = hanging(&app, unstorable_effect::<D>);
    let run = app.fence.run(job.renew(Duration::from_millis(100)));
    let expiry = async {
        assert!(!ignored.await.unwrap().is_lost());
        app.db.sql("UPDATE fenced_job_leases SET leased_until = acquired_at").await;
    };
    let (ended, ()) = tokio::join!(within("a renewal finds the lease expired", run), expiry);
    assert!(ended.unwrap_err().is_lost());
    assert_given_up(&app).await;
}

async fn a_raw_commit_is_given_up_after_an_overrun<D: TestDb>(db: D) {
    overrun_after(db, raw_commit::<D>).await;
}

async fn a_raw_commit_is_given_up_after_a_dropped_run<D: TestDb>(db: D) {
    drop_the_run_after(db, raw_commit::<D>).await;
}
