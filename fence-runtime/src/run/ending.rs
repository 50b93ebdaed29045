//! Judges how a run has ended: what its caller gets, and what is stored.

use std::{
    any::Any,
    fmt,
    panic::{AssertUnwindSafe, catch_unwind},
};

use super::error::RunError;
use crate::{
    backend::Outcome,
    error::ErrorKind,
    keeper::{
        held_lease::{CUT_SHORT, Ended, Halt, Term},
        loss::Loss,
    },
    limits::LONGEST_NOTE,
    model::run_end::{Decision, RunEnd, Verdict, outcome},
    text,
};

pub(crate) type Panic = Box<dyn Any + Send>;
/// The result of a run, or the panic of its job.
pub(crate) type Judged<T, E> = Result<Result<T, RunError<E>>, Panic>;

/// Decides by what the fence has noted, never by the job's error. `None`: the job was dropped.
pub(super) fn judge<T, E>(term: &Term, result: Option<Result<T, E>>) -> Result<T, RunError<E>> {
    let (mut last, id) = (term.last(), &term.id);
    if term.has_open_transaction() {
        last = Some(Ended::abandoned("it was leaked: neither committed nor dropped"));
    }
    let outcome = outcome_of(&last);
    let halt = halt_of(term);

    // After a commit at the end of the job, the loss of the lease changes nothing.
    let is_done = outcome == Some(Outcome::Committed) && !term.was_refused() && halt.is_none();
    let result = match result {
        Some(Ok(_)) if term.is_cut_short() && !term.is_completed() && term.unknown().is_none() => {
            let message = format!("the job returned Ok, but {CUT_SHORT}; the next run continues");
            let kind = if term.is_paused() { ErrorKind::Paused } else { ErrorKind::ShuttingDown };
            return Err(RunError::Uncommitted(id.error(kind, message)));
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
    if let (Some(Ok(_)), Some(halt)) = (&result, halt) {
        let work = if halt.is_final() { "given up" } else { "not done" };
        let message = format!("the job returned Ok, but {halt}, so its work is {work}");
        return Err(RunError::Uncommitted(id.error(ErrorKind::RolledBack, message)));
    }
    match (result, last.map(|last| last.why).filter(|why| !why.is_empty())) {
        (Some(Ok(_)), Some(why)) => {
            let message = format!(
                "the job returned Ok, but its last fenced transaction was not committed: {why}"
            );
            Err(RunError::Uncommitted(id.error(ErrorKind::RolledBack, message)))
        }
        (Some(result), _) => result.map_err(|error| decided(term, error)),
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

/// A halt after the work's completion changes nothing.
fn halt_of(term: &Term) -> Option<Halt> {
    term.halted().filter(|_| !term.is_completed())
}

/// The job's error, with the decision that goes with it.
fn decided<E>(term: &Term, job: E) -> RunError<E> {
    let halt = halt_of(term);
    if halt.as_ref().is_some_and(Halt::is_final) {
        return RunError::GivenUp(job);
    }
    // A job that gives up on every error must not do so for an error of fence.
    let may_give_up = !term.is_cut_short() && halt.is_none();
    match term.decision().filter(|_| !term.is_completed()) {
        Some(Decision::Postpone(delay)) => RunError::Postponed { delay, job },
        Some(Decision::GiveUp) if may_give_up => RunError::GivenUp(job),
        _ => RunError::Job(job),
    }
}

/// What to store about a run. A job that stops early for a shutdown or a pause must return an
/// error, so its error costs no attempt while it `is_stopping`.
pub(super) fn end_of<T, E: fmt::Display>(
    term: &Term,
    judged: &Judged<T, E>,
    is_stopping: bool,
) -> RunEnd {
    let failed = |error: &RunError<E>| format!("failed: {}", cause(error));
    let (outcome, verdict) = match judged {
        Ok(Ok(_)) => (outcome::SUCCEEDED.into(), Verdict::Succeeded),
        Err(panic) => (format!("panicked: {}", cause(message_of(panic))), Verdict::Failed),
        Ok(Err(error)) => match (error, term.loss()) {
            (RunError::Lost { .. }, Some(loss @ Loss::Overrun(_))) => {
                (format!("{}: {loss}", outcome::LOST), Verdict::Lost)
            }
            // Any other loss looks like a crash, because the database has ended the run.
            (RunError::Lost { .. }, _) => (outcome::LOST.into(), Verdict::Lost),
            (RunError::Unknown { .. }, _) => {
                (format!("unknown: {}", cause(error)), Verdict::Failed)
            }
            (RunError::Postponed { delay, .. }, _) => {
                (outcome::POSTPONED.into(), Verdict::Postponed(*delay))
            }
            (RunError::GivenUp(_), _) if term.info.work_key.is_some() => {
                (failed(error), Verdict::GivenUp)
            }
            (RunError::Stopped { .. }, _) => (outcome::DROPPED.into(), Verdict::Interrupted),
            _ if term.is_cut_short() => (outcome::DROPPED.into(), Verdict::Interrupted),
            _ if is_stopping => (failed(error), Verdict::Interrupted),
            _ => (failed(error), Verdict::Failed),
        },
    };
    if verdict != Verdict::Lost && halt_of(term).is_some_and(|halt| halt.is_final()) {
        return RunEnd { outcome, verdict: Verdict::GivenUp };
    }
    RunEnd { outcome, verdict }
}

/// What a panic says.
pub(crate) fn message_of(panic: &Panic) -> &str {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("without a message")
}

const PANICS_WHEN_SHOWN: &str = "its error panics when it is formatted";

/// As much as the column has room for.
fn cause(reason: impl fmt::Display) -> String {
    error_text(reason, LONGEST_NOTE - "panicked: ".len())
}

/// The text of a job's error is the user's code: it may be endless, have a password, or panic.
pub(super) fn error_text(error: impl fmt::Display, most: usize) -> String {
    let line = || text::error_line(error, most);
    catch_unwind(AssertUnwindSafe(line)).unwrap_or_else(|_| PANICS_WHEN_SHOWN.into())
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
