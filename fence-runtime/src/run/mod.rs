//! One run of a job: acquire, drive, judge, release.

use std::{
    any::Any,
    fmt,
    future::pending,
    panic::{AssertUnwindSafe, catch_unwind},
    pin::pin,
    sync::Arc,
};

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

use crate::{
    backend::{Backend, Outcome, receipts},
    error::ErrorKind,
    job::{FencedJob, Start, context::FenceCtx},
    keeper::{
        Holding,
        held_lease::{CUT_SHORT, Ended, Term},
        loss::Loss,
    },
    limits::{LONGEST_NOTE, RUN_RELEASE_LIMIT, SETTLE_LIMIT},
    model::{
        lease::{FenceToken, LeaseName, OnLost},
        run_end::{RunEnd, Verdict, outcome},
    },
    plan::{
        attempt::RunInfo,
        changes::{Skip, exhausted},
    },
    prune,
    run::{
        acquire::acquire,
        completion::{mark_done, prune_records},
        error::RunError,
        prepared::{Caller, Prepared},
    },
    state::shared::Shared,
    telemetry, text,
};

pub(crate) mod acquire;
pub(crate) mod batch;
pub(crate) mod completion;
pub(crate) mod error;
pub(crate) mod generation;
pub(crate) mod prepared;
pub(crate) mod tracking;
mod try_acquire;
pub(crate) mod waiting;

pub(crate) async fn run<DB: Backend, J: FencedJob<Db = DB>>(
    shared: Arc<Shared<DB>>,
    job: J,
    caller: Caller,
    acquired: Option<oneshot::Sender<(LeaseName, FenceToken)>>,
) -> Result<J::Output, RunError<J::Error>> {
    let _counted = CountedRun::new(shared.clone());
    let lease = job.lease();
    let prepared = Prepared::new(&shared, &job, &lease, caller)
        .inspect_err(|_| telemetry::start_failed(&job.work().job_name(job.name())))
        .map_err(RunError::Fence)?;
    telemetry::register(&prepared.policy.job);
    let holding = match Box::pin(acquire(&shared, &prepared)).await {
        Ok(holding) => holding,
        Err(error) => {
            if error.is_done() {
                prune_records(&shared, &prepared, false).await;
            } else if let RunError::Fence(_) = error {
                telemetry::start_failed(&prepared.policy.job);
            }
            return Err(error.of_job());
        }
    };
    let token = holding.term().id.token;
    if let Some(acquired) = acquired {
        // The caller may have stopped waiting.
        let _ = acquired.send((prepared.name.clone(), token));
    }
    let ended = execute(&shared, job, lease, holding).await;
    prune_records(&shared, &prepared, true).await;
    ended.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

/// Runs a job whose lease is acquired. The lease is released when this ends, even if a transaction
/// is still ending in the background.
pub(crate) async fn execute<DB: Backend, J: FencedJob<Db = DB>>(
    shared: &Arc<Shared<DB>>,
    job: J,
    lease: J::Lease,
    holding: Holding,
) -> Result<Result<J::Output, RunError<J::Error>>, Panic> {
    let term = holding.term().clone();
    let _pinned = shared.seen.pin(&term.id.name);
    let ctx = FenceCtx::new(shared.clone(), term.clone(), lease);
    term.set_outcome(RunEnd::new(outcome::DROPPED));
    prune::background::count_run(shared, &term.id);
    let RunInfo { job: name, work_key, attempt, .. } = &term.info;
    let span =
        telemetry::run_span(name, &term.id.name, term.id.token, work_key.as_deref(), *attempt);
    let report = RunReport { term: &term, started: Instant::now(), is_finished: false };
    let driven = drive(shared, &ctx, job).instrument(span).await;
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
    let judged = match driven {
        Driven::Returned(result) => Ok(match judge(&term, Some(result)) {
            Ok(value) => mark_done(shared, &term).await.map(|()| value),
            failed => failed,
        }),
        Driven::Dropped => Ok(judge(&term, None)),
        Driven::Panicked(panic) => Err(panic),
    };
    let is_error = matches!(judged, Ok(Err(RunError::Job(_) | RunError::Uncommitted(_))));
    let has_stopped_early = is_error && shared.stopping.has_begun();
    let is_between_steps = has_stopped_early && term.is_cut_short();
    let outcome = match (note_of(&judged), term.loss()) {
        _ if is_between_steps => outcome::DROPPED.to_owned(),
        // Any other loss looks like a crash, because the database has ended the run.
        (note, Some(loss @ Loss::Overrun(_))) if note == outcome::LOST => format!("{note}: {loss}"),
        (note, _) => note,
    };
    let end = RunEnd { outcome, has_stopped_early };
    if end.verdict() == Verdict::Failed && term.loss().is_none() {
        report_last_attempt(&term);
    }
    term.set_outcome(end);
    report.finish();
    release(shared, holding).await;
    judged
}

/// The release of a failed run gives its work up if no attempt is left.
fn report_last_attempt(Term { id, info, .. }: &Term) {
    let Some(row) = id.attempt.as_ref().filter(|it| it.is_last()).map(|it| it.row()) else {
        return;
    };
    tracking::log_skips(&id.name, &info.job, &[Skip::of(row, &exhausted(row))]);
    if row.required || id.has_steps() {
        tracking::warn_of_unfinished(&id.name, &info.job, &row.work_key, 1);
    }
}

/// [`Fence::released`](crate::Fence::released) waits until this is dropped: the last part of the
/// run, after the keeper was told what to release.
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
                lease = %term.id.name, token = %term.id.token, job = term.job,
                "the run was dropped, which cancels its job. Use `Fence::start` for a run that \
                 must outlive its caller"
            );
        }
    }
}

/// What a panic says.
pub(crate) fn message_of(panic: &Panic) -> &str {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("without a message")
}

pub(crate) const PANICS_WHEN_SHOWN: &str = "its error panics when it is formatted";

/// How a run ended, for the lease's row.
fn note_of<T, E: fmt::Display>(judged: &Result<Result<T, RunError<E>>, Panic>) -> String {
    match judged {
        Ok(Ok(_)) => outcome::SUCCEEDED.into(),
        Ok(Err(RunError::Lost { .. })) => outcome::LOST.into(),
        Ok(Err(RunError::Stopped { .. })) => outcome::DROPPED.into(),
        Ok(Err(error @ RunError::Unknown { .. })) => format!("unknown: {}", cause(error)),
        Ok(Err(error)) => format!("failed: {}", cause(error)),
        Err(panic) => format!("panicked: {}", cause(message_of(panic))),
    }
}

/// As much as the column has room for. The text of a job's error is the user's code: it may be
/// endless, or panic.
fn cause(reason: impl fmt::Display) -> String {
    let line = || text::error_line(reason, LONGEST_NOTE - "panicked: ".len());
    catch_unwind(AssertUnwindSafe(line)).unwrap_or_else(|_| PANICS_WHEN_SHOWN.into())
}

/// Releases the lease, and deletes the receipts of this run, which nobody will look up any more.
async fn release<DB: Backend>(shared: &Shared<DB>, holding: Holding) {
    let id = holding.term().id.clone();
    let _ = timeout(RUN_RELEASE_LIMIT, holding.release()).await;
    if shared.receipts {
        shared.forget(id.clone(), |link, id| Box::pin(receipts::prune(link, id))).await;
    }
}

pub(crate) type Panic = Box<dyn Any + Send>;

/// How a job's future ended.
enum Driven<T, E> {
    Returned(Result<T, E>),
    /// Because the lease was lost, or the fence is shut down.
    Dropped,
    Panicked(Panic),
}

/// Polls the job until it ends, its lease is lost, or the grace time of a shutdown is over. The
/// job's future is gone completely when this returns: only then may the lease be released.
async fn drive<DB: Backend, J: FencedJob<Db = DB>>(
    shared: &Shared<DB>,
    ctx: &FenceCtx<DB, J::Lease>,
    job: J,
) -> Driven<J::Output, J::Error> {
    // In a block, because a job that is implemented by hand may panic before it returns its future.
    let run = async { job.run(ctx, Start::acquired()).await };
    let body = Box::pin(AssertUnwindSafe(run).catch_unwind());
    let settings = &ctx.term().settings;
    // A job that uses up tokio's budget at every poll would otherwise never be dropped.
    let over = pin!(unconstrained(async {
        let note_polls = async {
            loop {
                ctx.term().polled();
                sleep(settings.renewal_limit()).await;
            }
        };
        let lost = async {
            match settings.on_lost {
                OnLost::Drop => ctx.lost().await,
                OnLost::Signal => pending().await,
            }
        };
        let out_of_time = async {
            shared.stopping.over().await;
            shared.stopping.note_dropped(ctx.term());
        };
        select(select(pin!(lost), pin!(out_of_time)), pin!(note_polls)).await;
    }));
    // The body is polled first: the loss of the lease does not matter to a job that has ended.
    match select(body, over).await {
        Either::Left((Ok(result), _)) => Driven::Returned(result),
        Either::Left((Err(panic), _)) => Driven::Panicked(panic),
        Either::Right(((), _body)) => Driven::Dropped,
    }
}

/// Decides by what the fence has noted, never by the job's error. `None`: the job was dropped.
fn judge<T, E>(term: &Term, result: Option<Result<T, E>>) -> Result<T, RunError<E>> {
    let (mut last, id) = (term.last(), &term.id);
    if term.has_open_transaction() {
        last = Some(Ended::abandoned("it was leaked: neither committed nor dropped"));
    }
    let outcome = outcome_of(&last);

    // After a commit at the end of the job, the loss of the lease changes nothing.
    let is_done = outcome == Some(Outcome::Committed) && !term.was_refused();
    let result = match result {
        Some(Ok(_)) if term.is_cut_short() && !term.is_completed() && term.unknown().is_none() => {
            let message = format!("the job returned Ok, but {CUT_SHORT}; the next run continues");
            return Err(RunError::Uncommitted(id.error(ErrorKind::ShuttingDown, message)));
        }
        Some(Ok(value)) if is_done => return Ok(value),
        result => result,
    };
    if let Some(why) = term.unknown() {
        let job = result.and_then(Result::err);
        return Err(RunError::Unknown { error: id.error(ErrorKind::Unknown, why), job });
    }
    let consequence = match outcome {
        None => "; no fenced transaction had anything to commit",
        Some(Outcome::Committed) => "; its earlier commits remain",
        // A dropped transaction's connection is closed, so an early COMMIT goes unnoticed.
        Some(_) => {
            "; its last fenced transaction was rolled back, unless the job sent its own COMMIT"
        }
    };
    if let Some(loss) = term.loss() {
        let (error, job) = (loss.error(id, consequence), result.and_then(Result::err));
        return Err(RunError::Lost { error, job, last: outcome });
    }
    match (result, last.map(|last| last.why).filter(|why| !why.is_empty())) {
        (Some(Ok(_)), Some(why)) => {
            let message = format!(
                "the job returned Ok, but its last fenced transaction was not committed: {why}"
            );
            Err(RunError::Uncommitted(id.error(ErrorKind::RolledBack, message)))
        }
        (Some(result), _) => result.map_err(RunError::Job),
        (None, _) => {
            let message = format!(
                "the job was dropped at the end of the shutdown's grace period{consequence}"
            );
            Err(RunError::Stopped {
                error: id.error(ErrorKind::ShuttingDown, message),
                last: outcome,
            })
        }
    }
}

fn outcome_of(ended: &Option<Ended>) -> Option<Outcome> {
    ended.as_ref().map(|ended| ended.outcome)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn unknown() -> Ended {
        Ended::unknown("the answer was lost")
    }

    #[tokio::test]
    async fn an_unknown_commit_outranks_everything_but_a_later_commit() {
        for after in [None, Some(Ended::rolled_back()), Some(Ended::abandoned("dropped"))] {
            let term = Term::of_a_test();
            term.set_last(Ended::committed());
            term.set_last(unknown());
            after.into_iter().for_each(|ended| term.set_last(ended));
            term.lose(Loss::Expired);
            for result in [Some(Ok(())), Some(Err("own")), None] {
                assert!(judge(&term, result).unwrap_err().is_unknown());
            }
        }
        let term = Term::of_a_test();
        term.set_last(unknown());
        term.set_last(Ended::committed());
        assert!(judge(&term, Some(Err::<(), _>("own"))).unwrap_err().is_unknown());
        assert!(judge(&term, Some(Ok::<_, ()>(1))).is_ok());
    }

    #[tokio::test]
    async fn lost_says_how_the_last_transaction_ended() {
        for (ended, part) in [
            (None, "no fenced transaction"),
            (Some(Ended::committed()), "earlier commits remain"),
            (Some(Ended::rolled_back()), "was rolled back"),
        ] {
            let (term, outcome) = (Term::of_a_test(), outcome_of(&ended));
            ended.into_iter().for_each(|ended| term.set_last(ended));
            term.lose(Loss::Expired);
            let error = judge(&term, None::<Result<(), ()>>).unwrap_err();
            let RunError::Lost { error, last, .. } = error else { panic!("{error:?}") };
            assert!(last == outcome && error.to_string().contains(part), "{error}");
        }
    }
}
