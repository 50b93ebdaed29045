//! Code after `ctx.complete` that fails, or that outlives `max_runtime`.

use std::{convert::Infallible, future::ready};

use fence_runtime::{ErrorKind, RunError, Scheduler};
use fence_tests::{stepper::within, witness};
use futures_util::FutureExt;
use tokio::sync::watch;
use tracing::Level;

use super::*;

conformance! { on postgres, mysql, mariadb, sqlite:
    a_loop_around_complete_is_an_error_that_names_transaction,
    hanging_mails_leave_no_payout_unpaid,
    a_late_return_does_not_end_the_next_run,
}

mod rules {
    use super::*;

    conformance! { on sqlite:
        an_error_after_complete_during_a_shutdown_stays_a_warning,
        a_direct_run_that_lingers_is_logged_and_finishes,
        run_due_runs_the_other_work_and_waits_for_the_mails,
        a_mail_that_blocks_its_thread_frees_its_slot,
        a_job_that_runs_alone_keeps_its_slot,
        a_continuous_job_keeps_its_place,
        at_most_64_runs_linger_without_a_slot,
    }
}

const MAX_RUNTIME: Duration = Duration::from_secs(2);
const LINGERS: &str = "is still running after `ctx.complete`";

/// Mails are numbered from 1 as they start. Each hangs until the test delivers it.
#[derive(Clone, Default)]
struct Mailer {
    started: watch::Sender<usize>,
    deliverable: watch::Sender<usize>,
    sent: watch::Sender<usize>,
}

impl Mailer {
    async fn send(&self) {
        let mut number = 0;
        self.started.send_modify(|started| {
            *started += 1;
            number = *started;
        });
        self.deliverable.subscribe().wait_for(|last| *last >= number).await.unwrap();
        self.sent.send_modify(|sent| *sent += 1);
    }

    fn deliver_up_to(&self, number: usize) {
        self.deliverable.send_replace(number);
    }

    async fn has_started(&self, mails: usize) {
        eventually("the mails start", async || *self.started.borrow() >= mails).await;
    }

    /// `max_runtime` can end during the transaction. `Signal` lets the job reach its mail then.
    fn job<D: TestDb>(&self, lease: &str) -> Payout<D> {
        let mailer = self.clone();
        let pays = job(lease, move |ctx| {
            Box::pin(async move {
                ctx.complete(async |tx| tx.terminal(INSERT).await).await?;
                mailer.send().await;
                Ok(())
            })
        });
        pays.max_runtime(MAX_RUNTIME).on_lost(fence_runtime::OnLost::Signal)
    }
}

impl<D: TestDb> App<D> {
    async fn in_real_time(db: D) -> Self {
        witness::real_time(&db, MAX_RUNTIME).await;
        Self::new(db).await
    }

    fn leases(&self, count: usize) -> Vec<String> {
        (0..count).map(|number| format!("{}:{number}", self.lease)).collect()
    }

    fn payouts(&self, count: usize, mailer: &Mailer) -> Scheduler<'static, D::Db> {
        let leases = self.leases(count);
        let mailer = mailer.clone();
        let work = Work::once("pay").backoff(Duration::from_secs(1), Duration::from_secs(1));
        self.fence.scheduler().poll_interval(Duration::from_millis(100)).each(
            move || ready(Ok::<_, Infallible>(leases.clone())),
            move |lease| mailer.job::<D>(&lease).work(work.clone()),
        )
    }

    /// How many ERRORs report a lingering run of the first `count` payouts.
    fn lingering(&self, count: usize) -> usize {
        let lines = self.leases(count).into_iter().flat_map(|lease| log::about(&lease));
        lines.filter(|line| line.level == Level::ERROR && line.message.contains(LINGERS)).count()
    }
}

/// Gives a scheduler the time for something that it must not do. A stall cannot fail the test.
async fn several_polls() {
    tokio::time::sleep(Duration::from_secs(2)).await;
}

async fn a_loop_around_complete_is_an_error_that_names_transaction<D: TestDb>(db: D) {
    let app = App::new(db).await;
    let batches = app.payout(|ctx| {
        Box::pin(async move {
            loop {
                ctx.complete(async |tx| tx.terminal(INSERT).await).await?;
            }
        })
    });
    let result = app.fence.run(batches).await;
    assert!(matches!(result, Err(RunError::Job(error)) if error.kind() == ErrorKind::Completed));
    let [line] = &app.logged("the job has failed")[..] else { panic!("not one line") };
    assert_eq!(line.level, Level::ERROR);
    assert!(line.message.contains("counts as done"), "{line:?}");
    assert!(line.field("error").unwrap().contains("`ctx.transaction`"), "{line:?}");
    let again = app.fence.run(app.payout(|_| ready(Ok(())).boxed())).await;
    assert!(again.unwrap_err().is_done());
    assert_eq!(app.db.int(COUNT).await, 1);
}

async fn an_error_after_complete_during_a_shutdown_stays_a_warning<D: TestDb>(db: D) {
    let app = App::new(db).await;
    let stops = app.payout(|ctx| {
        Box::pin(async move {
            ctx.complete(async |tx| tx.terminal(INSERT).await).await?;
            ctx.stopping().await;
            ctx.progress("stopped").await
        })
    });
    let run = app.fence.start(stops).await.unwrap();
    app.fence.shutdown(HOUR).await;
    run.await.unwrap_err();
    assert_eq!(app.logged("counts as done")[0].level, Level::WARN);
}

async fn hanging_mails_leave_no_payout_unpaid<D: TestDb>(db: D) {
    let app = App::in_real_time(db).await;
    let mailer = Mailer::default();
    let scheduler = app.payouts(8, &mailer).spawn();
    mailer.has_started(8).await;
    eventually("each run is reported", async || app.lingering(8) == 8).await;

    let mut shutdown = Box::pin(app.fence.shutdown(HOUR));
    tokio::select! {
        _ = &mut shutdown => panic!("the shutdown has not waited for the mails"),
        () = several_polls() => mailer.deliver_up_to(8),
    }
    within("the shutdown", shutdown).await;
    scheduler.await.unwrap();
    assert_eq!(*mailer.sent.borrow(), 8);
    assert_eq!(app.db.int(COUNT).await, 8);
    assert_eq!(app.lingering(8), 8);
}

/// Only the first run has a short `max_runtime`, so the second must keep the job to itself.
async fn a_late_return_does_not_end_the_next_run<D: TestDb>(db: D) {
    let app = App::in_real_time(db).await;
    let mailer = Mailer::default();
    let for_job = mailer.clone();
    let lease = app.lease.clone();
    let scheduler = app.fence.scheduler().job(move || {
        let limit = if *for_job.started.borrow() == 0 { MAX_RUNTIME } else { HOUR };
        let work = Work::every(Duration::from_secs(1), Duration::ZERO);
        for_job.job::<D>(&lease).max_runtime(limit).work(work)
    });
    scheduler.spawn();
    mailer.has_started(2).await;
    mailer.deliver_up_to(1);
    eventually("the first run ends", async || app.logged("has succeeded").len() == 1).await;
    several_polls().await;
    assert_eq!(*mailer.started.borrow(), 2);

    mailer.deliver_up_to(2);
    mailer.has_started(3).await;
    assert_eq!(app.logged(LINGERS).len(), 1);
    app.fence.shutdown(Duration::ZERO).await;
}

async fn a_direct_run_that_lingers_is_logged_and_finishes<D: TestDb>(db: D) {
    let app = App::in_real_time(db).await;
    let mailer = Mailer::default();
    let payout = mailer.job::<D>(&app.leases(1)[0]).on_lost(fence_runtime::OnLost::Drop);
    let run = app.fence.start(payout).await.unwrap();
    eventually("the run is reported", async || app.lingering(1) == 1).await;
    mailer.deliver_up_to(1);
    run.await.unwrap();
}

async fn run_due_runs_the_other_work_and_waits_for_the_mails<D: TestDb>(db: D) {
    let app = App::in_real_time(db).await;
    let mailer = Mailer::default();
    let pass = tokio::spawn(app.payouts(3, &mailer).concurrency(2).run_due());
    eventually("each run is reported", async || app.lingering(3) == 3).await;
    several_polls().await;
    assert!(!pass.is_finished());
    mailer.deliver_up_to(3);
    assert_eq!(pass.await.unwrap().unwrap().succeeded, 3);
}

async fn a_mail_that_blocks_its_thread_frees_its_slot<D: TestDb>(db: D) {
    let app = App::in_real_time(db).await;
    let mailer = Mailer::default();
    let for_job = mailer.clone();
    let lease = app.lease.clone();
    let scheduler = app.fence.scheduler().job(move || {
        let mailer = for_job.clone();
        let blocks: Payout<D> = job(&lease, move |ctx| {
            Box::pin(async move {
                ctx.complete(async |tx| tx.terminal(INSERT).await).await?;
                let runtime = tokio::runtime::Handle::current();
                tokio::task::block_in_place(|| runtime.block_on(within("the mail", mailer.send())));
                Ok(())
            })
        });
        blocks.max_runtime(MAX_RUNTIME).work(Work::every(Duration::from_secs(1), Duration::ZERO))
    });
    scheduler.spawn();
    mailer.has_started(2).await;
    assert!(!app.logged(LINGERS).is_empty());
    mailer.deliver_up_to(usize::MAX);
    app.fence.shutdown(HOUR).await;
}

/// The first `running` mails hang, and the next one starts only when one of them is delivered.
async fn assert_limit<D: TestDb>(app: &App<D>, mailer: &Mailer, running: usize) {
    mailer.has_started(running).await;
    eventually("each run is reported", async || app.lingering(running + 1) >= running).await;
    several_polls().await;
    assert_eq!(*mailer.started.borrow(), running);
    mailer.deliver_up_to(1);
    mailer.has_started(running + 1).await;
    app.fence.shutdown(Duration::ZERO).await;
}

async fn a_job_that_runs_alone_keeps_its_slot<D: TestDb>(db: D) {
    let app = App::in_real_time(db).await;
    let mailer = Mailer::default();
    app.payouts(2, &mailer).concurrency(1).spawn();
    assert_limit(&app, &mailer, 1).await;
}

async fn a_continuous_job_keeps_its_place<D: TestDb>(db: D) {
    let app = App::in_real_time(db).await;
    let mailer = Mailer::default();
    let for_job = mailer.clone();
    let lease = app.leases(1).remove(0);
    app.fence.scheduler().continuous(move || for_job.job::<D>(&lease)).spawn();
    assert_limit(&app, &mailer, 1).await;
}

async fn at_most_64_runs_linger_without_a_slot<D: TestDb>(db: D) {
    let app = App::in_real_time(db).await;
    let mailer = Mailer::default();
    app.payouts(64 + 16 + 1, &mailer).concurrency(16).spawn();
    let lines = || app.leases(64 + 16 + 1).into_iter().flat_map(|lease| log::about(&lease));
    let names_the_limit = |line: log::Line| line.message.contains("64 other runs hang");
    eventually("the limit is reported", async || lines().any(names_the_limit)).await;
    assert_limit(&app, &mailer, 64 + 16).await;
}
