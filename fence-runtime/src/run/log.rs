//! Logs one event for the end of a run, with all that an error tracker needs.

use std::{fmt, sync::atomic::Ordering::SeqCst};

use tracing::{Span, debug, error, info, warn};

use super::{
    ending::{Judged, Panic, error_text, message_of},
    error::RunError,
};
use crate::{
    error::ErrorKind,
    keeper::held_lease::Term,
    model::{
        lease::LeaseName,
        run_end::{RunEnd, Verdict},
    },
    plan::changes::{REFUSED, exhausted},
    telemetry::given_up::{Expected, GivenUp},
};

/// Log filters name this target, so it does not follow the module path.
const TARGET: &str = "fence_runtime::repeat";
const LONGEST_ERROR: usize = 4000;
const READ_ONLY_ADVICE: &str = ". The write ran on a read-only connection. Run it on \
    `tx.connection()` inside `ctx.transaction` or `ctx.complete`, or with another driver inside \
    those of `ctx.on(&db)`";

/// For a run whose job has started. If its release will give the work up, this also leaves that
/// event on the term.
pub(super) fn end<T, E: fmt::Display>(term: &Term, judged: &Judged<T, E>, end: &RunEnd) {
    let (lease, job) = (term.id.name.as_str(), &*term.info.job);
    let (work_key, attempt) = (term.info.work_key.as_deref(), term.info.attempt);
    if let Some(note) = term.id.late.unused_steps.note().filter(|_| term.is_completed()) {
        warn!(
            target: TARGET, lease, job, work_key, attempt,
            "the work is done, but {note}. Check that their writes agree with its result"
        );
    }
    let (what, error) = match judged {
        Ok(Ok(_)) if term.reporting.is_detached => {
            return info!(target: TARGET, lease, job, work_key, attempt, "the job has succeeded");
        }
        Ok(Ok(_)) => return,
        Ok(Err(error)) => ("failed", error_text(error, LONGEST_ERROR)),
        Err(panic) => ("panicked", error_text(message_of(panic), LONGEST_ERROR)),
    };
    let event = given_up(term, end);
    let is_last = event.is_some();
    if let Some(event) = event {
        let (span, reporting) = (Span::current(), term.reporting.clone());
        term.expect_given_up(Expected { event, error: error.clone(), span, reporting });
    }
    macro_rules! log {
        ($level:ident, $($message:tt)+) => {
            $level!(target: TARGET, lease, job, work_key, attempt, error, $($message)+)
        };
    }
    // After `start`, no caller may be waiting for the error, and only a scheduler would retry.
    let is_unattended = term.reporting.is_detached
        && !is_last
        && !term.reporting.is_retried
        && !term.id.attempt.as_ref().is_some_and(|it| it.row().has_scheduler);
    let is_unknown = matches!(judged, Ok(Err(RunError::Unknown { .. })));
    let is_dropped = matches!(judged, Ok(Err(RunError::Stopped { .. })));
    // After an early COMMIT, even a write in `ctx.transaction` finds its connection read-only.
    let advice = if is_read_only_error(&error) && !is_unknown { READ_ONLY_ADVICE } else { "" };
    match end.verdict {
        Verdict::Postponed(delay) => log!(info, "the job has postponed its work for {delay:?}"),
        Verdict::Interrupted if term.is_paused() && !is_dropped => {
            log!(info, "the job has stopped for a pause");
        }
        Verdict::Interrupted if term.is_cut_short() && !is_dropped => {
            log!(info, "the job has stopped for a shutdown");
        }
        Verdict::Interrupted if !is_dropped => {
            log!(warn, "the job has failed while the service stops: {error}{advice}");
        }
        Verdict::Failed | Verdict::GivenUp if is_unattended || is_unknown => {
            log!(error, "the job has {what}: {error}{advice}");
        }
        _ => log!(warn, "the job has {what}: {error}{advice}"),
    }
}

/// By the text of PostgreSQL, MySQL or SQLite, because a job's error can have any type.
fn is_read_only_error(error: &str) -> bool {
    let texts = ["in a read-only transaction", "in a READ ONLY transaction", "a readonly database"];
    texts.iter().any(|text| error.contains(text))
}

fn given_up(term: &Term, end: &RunEnd) -> Option<GivenUp> {
    let attempt = term.id.claim().attempt.filter(|_| term.loss().is_none())?;
    let row = attempt.row();
    // After a step, this failure is the only one that counts.
    let is_forgiven = term.has_progressed.load(SeqCst) && row.max_attempts > Some(1);
    let reason = match end.verdict {
        Verdict::GivenUp => REFUSED.to_owned(),
        Verdict::Failed if attempt.is_last() && !is_forgiven => exhausted(row),
        _ => return None,
    };
    Some(GivenUp {
        job: term.info.job.to_string(),
        work_key: term.info.work_key.as_deref().map(str::to_owned),
        attempt: term.info.attempt.unwrap_or(1),
        error: end.outcome.clone(),
        is_required: row.required || term.id.has_steps(),
        ..GivenUp::of(&term.id.name, row, &reason)
    })
}

/// Logs why a job did not start, if no caller gets that error. `was_paused`: so was its last try.
pub(crate) fn not_started<T, E: fmt::Display>(
    job: &str,
    lease: Option<&LeaseName>,
    ended: &Result<Judged<T, E>, Panic>,
    was_paused: bool,
) {
    let lease = lease.map(LeaseName::as_str);
    match ended {
        Ok(Ok(Err(RunError::Paused(error)))) if !was_paused => {
            info!(target: TARGET, lease, job, "{error}");
        }
        Ok(Ok(Err(error))) if error.is_skipped() => {
            debug!(target: TARGET, lease, job, "not started: {error}");
        }
        Ok(Ok(Err(RunError::Fence(error)))) if error.kind() == ErrorKind::Cancelled => {
            info!(target: TARGET, lease, job, "not started: {error}");
        }
        Ok(Ok(Err(RunError::Fence(error)))) => {
            error!(target: TARGET, lease, job, "not started: {error}");
        }
        Err(panic) => {
            let error = error_text(message_of(panic), LONGEST_ERROR);
            error!(target: TARGET, lease, job, "the job has panicked: {error}");
        }
        Ok(_) => {}
    }
}
