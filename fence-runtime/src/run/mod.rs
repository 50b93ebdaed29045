//! One run of a job: acquire, drive, judge, release.

use std::{future::pending, panic::AssertUnwindSafe, pin::pin, sync::Arc};

use futures_util::{
    FutureExt,
    future::{Either, select},
};
use tokio::{
    sync::oneshot,
    task::unconstrained,
    time::{Instant, sleep, timeout},
};
use tracing::Instrument;

pub(crate) use self::ending::{Judged, Panic, message_of};
use crate::{
    backend::{Backend, Claim, receipts, transitions::start_late},
    compiled,
    connection::budget::as_one_job,
    error::ErrorKind,
    job::{FencedJob, Start, context::FenceCtx},
    keeper::{
        Holding,
        held_lease::{Ended, Term},
        loss::Loss,
    },
    limits::{RUN_RELEASE_LIMIT, SETTLE_LIMIT},
    model::{
        lease::{FenceToken, LeaseName, OnLost},
        run_end::{RunEnd, Verdict, outcome},
    },
    plan::attempt::RunInfo,
    prune,
    run::{
        ending::{end_of, judge},
        error::RunError,
        prepared::{Caller, Prepared},
    },
    state::shared::Shared,
    telemetry::{self, reporting::Reporting},
};

pub(crate) mod acquire;
pub(crate) mod completion;
mod ending;
pub(crate) mod error;
pub(crate) mod generation;
pub(crate) mod log;
pub(crate) mod prepared;
pub(crate) mod sightings;
pub(crate) mod tracking;
pub(crate) mod waiting;

/// The outer error is a panic of the job's body, which has been logged.
pub(crate) async fn run<DB: Backend, J: FencedJob<Db = DB>>(
    shared: Arc<Shared<DB>>,
    job: J,
    (caller, reporting): (Caller, Reporting),
    acquired: Option<oneshot::Sender<(LeaseName, FenceToken)>>,
) -> Judged<J::Output, J::Error> {
    let _counted = CountedRun::new(shared.clone());
    let lease = job.lease();
    let prepared = match Prepared::new(&shared, &job, &lease, caller) {
        Ok(prepared) => prepared.reported(reporting),
        Err(error) => {
            telemetry::start_failed(&job.work().job_name(job.name()));
            return Ok(Err(RunError::Fence(error)));
        }
    };
    telemetry::register(&prepared.policy.job);
    let holding = match compiled::acquire(&shared, &prepared).await {
        Ok(holding) => holding,
        Err(error) => {
            if error.is_done() {
                compiled::prune_records(&shared, &prepared, false).await;
            } else if matches!(&error, RunError::Fence(it) if it.kind() != ErrorKind::Cancelled) {
                telemetry::start_failed(&prepared.policy.job);
            }
            return Ok(Err(error.of_job()));
        }
    };
    let token = holding.term().id.token;
    if let Some(acquired) = acquired {
        // The caller may have stopped waiting.
        let _ = acquired.send((prepared.name.clone(), token));
    }
    let ended = execute(&shared, job, lease, holding).await;
    compiled::prune_records(&shared, &prepared, true).await;
    ended
}

/// Runs a job whose lease is acquired. The lease is released when this ends, even if a transaction
/// is still ending in the background.
pub(crate) async fn execute<DB: Backend, J: FencedJob<Db = DB>>(
    shared: &Arc<Shared<DB>>,
    job: J,
    lease: J::Lease,
    holding: Holding,
) -> Judged<J::Output, J::Error> {
    let term = holding.term().clone();
    let _pinned = shared.seen.pin(&term.id.name);
    let ctx = FenceCtx::new(shared.clone(), term.clone(), lease);
    term.set_outcome(RunEnd::interrupted(outcome::DROPPED));
    prune::background::count_run(shared, &term.id);
    if let Some(read_only) = shared.read_only.get() {
        read_only.update_options();
    }
    let RunInfo { job: name, work_key, attempt, .. } = &term.info;
    let span = telemetry::run_span(
        name,
        &term.id.name,
        term.id.token,
        work_key.as_deref(),
        *attempt,
        &term.reporting,
    );
    let report = RunReport { term: &term, started: Instant::now(), is_finished: false };
    if term.has_earlier_steps {
        compiled::read_step_names(shared, &term).await;
    }
    let driven = drive(shared, &ctx, job).instrument(span.clone()).await;
    compiled::settle(shared, &term).await;
    let judged = match driven {
        Driven::Returned(result) => Ok(match judge(&term, Some(result)) {
            Ok(value) => {
                let marked = compiled::mark_done(shared, &term).await;
                marked.map(|()| value).map_err(RunError::of_job)
            }
            failed => failed,
        }),
        Driven::Dropped => Ok(judge(&term, None)),
        Driven::Panicked(panic) => Err(panic),
    };
    let end = end_of(&term, &judged, ctx.is_stopping());
    if matches!(end.verdict, Verdict::GivenUp | Verdict::Postponed(_)) {
        compiled::store_late_attempt(shared, &term).await;
    }
    span.in_scope(|| log::end(&term, &judged, &end));
    term.reporting.count_run(end.verdict);
    term.set_outcome(end);
    report.finish();
    compiled::release(shared, holding).await;
    judged
}

/// Waits for the transactions of a job that has ended, and frees its connections.
pub(crate) async fn settle<DB: Backend>(shared: &Shared<DB>, term: &Term) {
    // The outcome of a commit whose future was dropped half-way is part of the run's.
    if timeout(SETTLE_LIMIT, term.settled()).await.is_err() {
        term.set_last(Ended::unknown(
            "whether the last transaction was committed is unknown: its future was leaked",
        ));
    }
    // The keeper has no access to the registry.
    if let Some(Loss::Superseded { token, .. }) = term.loss() {
        shared.seen.note_token(&term.id.name, token);
    }
    shared.connections.run_ended(term.id.owner);
}

/// Inserts a row for work that has none, so that the release can store the job's decision.
pub(crate) async fn store_late_attempt<DB: Backend>(shared: &Shared<DB>, term: &Term) {
    let id = &term.id;
    let Some(attempt) = term.late_attempt().filter(|_| id.late.attempt.get().is_none()) else {
        return;
    };
    let stored = async {
        shared.require_work_tables().await?;
        id.late.attempt.get_or_init(|| attempt.clone());
        let claim = Claim { attempt: Some(attempt), ..id.claim() };
        let failed = "the work's row could not be stored";
        shared.ask(failed, claim, |link, claim| Box::pin(start_late(link, claim))).await
    };
    if let Err(error) = Box::pin(stored).await {
        tracing::warn!(
            lease = %id.name, job = &*term.info.job, %error,
            "the job has given up or postponed its work, but other runs may not learn of that"
        );
    }
}

/// Counts a run until its lease is handed to the keeper for release.
/// [`Fence::released`](crate::Fence::released) waits for that.
pub(crate) struct CountedRun<DB: Backend>(Arc<Shared<DB>>);

impl<DB: Backend> CountedRun<DB> {
    pub(crate) fn new(shared: Arc<Shared<DB>>) -> Self {
        shared.runs.send_modify(|runs| *runs += 1);
        Self(shared)
    }
}

impl<DB: Backend> Drop for CountedRun<DB> {
    fn drop(&mut self) {
        self.0.runs.send_modify(|runs| *runs -= 1);
    }
}

/// Reports the end of a run, also if its future is dropped before it has a result.
struct RunReport<'t> {
    term: &'t Term,
    started: Instant,
    is_finished: bool,
}

impl RunReport<'_> {
    fn finish(mut self) {
        self.is_finished = true;
    }
}

impl Drop for RunReport<'_> {
    fn drop(&mut self) {
        let (term, note) =
            (self.term, self.term.outcome().map(|it| it.outcome).unwrap_or_default());
        let outcome = match (note.as_str(), term.is_outdated.get()) {
            (outcome::LOST, Some(true)) => outcome::SUPERSEDED,
            (note, _) => note,
        };
        telemetry::run_ended(&term.info.job, outcome, self.started.elapsed());
        if !self.is_finished {
            tracing::warn!(
                lease = %term.id.name, token = %term.id.token, job = &*term.info.job,
                "the run was dropped, which cancels its job. Use `Fence::start` for a run that \
                 must outlive its caller"
            );
        }
    }
}

/// Releases the lease, and deletes the run's receipts, which are no longer needed.
pub(crate) async fn release<DB: Backend>(shared: &Shared<DB>, holding: Holding) {
    let id = holding.term().id.clone();
    let _ = timeout(RUN_RELEASE_LIMIT, holding.release()).await;
    if shared.receipts || id.late.has_receipts.load(std::sync::atomic::Ordering::SeqCst) {
        shared.forget(id.clone(), |link, id| Box::pin(receipts::prune(link, id))).await;
    }
}

/// How a job's future ended.
enum Driven<T, E> {
    Returned(Result<T, E>),
    /// Because the lease was lost, or the fence is shut down.
    Dropped,
    Panicked(Panic),
}

/// Polls the job until it ends, its lease is lost, or a shutdown's grace period is over. It drops
/// the job's future before it returns, because only then may the lease be released.
async fn drive<DB: Backend, J: FencedJob<Db = DB>>(
    shared: &Shared<DB>,
    ctx: &FenceCtx<DB, J::Lease>,
    job: J,
) -> Driven<J::Output, J::Error> {
    // In a block, because a job that is implemented by hand may panic before it returns its future.
    let run = async { job.run(ctx, Start::acquired()).await };
    let body = pin!(as_one_job(ctx.owner_token(), Box::pin(AssertUnwindSafe(run).catch_unwind())));
    // A job that uses up tokio's budget at every poll would otherwise never be dropped.
    let over = unconstrained(compiled::interruption(shared, ctx.term()));
    // The body is polled first: the loss of the lease does not matter to a job that has ended.
    match select(body, over).await {
        Either::Left((Ok(result), _)) => Driven::Returned(result),
        Either::Left((Err(panic), _)) => Driven::Panicked(panic),
        Either::Right(((), _body)) => Driven::Dropped,
    }
}

/// Resolves when the job must be dropped: its lease is lost, or a shutdown's grace period is over.
pub(crate) async fn interruption<DB: Backend>(shared: &Shared<DB>, term: &Arc<Term>) {
    let settings = &term.settings;
    let note_polls = async {
        loop {
            term.polled();
            sleep(settings.renewal_limit()).await;
        }
    };
    let lost = async {
        match settings.on_lost {
            OnLost::Drop => {
                term.lost().await;
            }
            OnLost::Signal => pending().await,
        }
    };
    let out_of_time = async {
        shared.stopping.over().await;
        shared.stopping.note_dropped(term);
    };
    select(select(pin!(lost), pin!(out_of_time)), pin!(note_polls)).await;
}
