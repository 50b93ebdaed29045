//! Logs one event for the end of a run, with all that an error tracker needs.

use std::fmt;

use tokio::time::Instant;
use tracing::{Span, debug, error, info, warn};

use super::ending::{Judged, Panic, error_text, message_of};
use crate::{
    base::{
        error::ErrorKind,
        model::{
            lease::LeaseName,
            name_rules::ROW_ADVICE,
            run_end::{RunEnd, WorkEnd, outcome::PANICKED},
        },
        telemetry::{
            Telemetry,
            given_up::{Expected, GivenUp},
        },
        text::error_line,
    },
    lease::{
        run_error::{Contended, RunError},
        run_state::{Report, RunState, Stop, Verdict},
        state::active_run::Run,
    },
    work::{plan::changes::exhausted, run_work::RunWork, tracking::given_up_event},
};

/// Log filters name this target, so it does not follow the module path.
const TARGET: &str = "fence_runtime::repeat";
/// So many unused steps suggest that the job has one for each row.
const MANY_STEPS: usize = 5;
const LONGEST_ERROR: usize = 4000;
const READ_ONLY_ADVICE: &str = ". The write ran on a read-only connection. Run it on \
    `tx.connection()` inside `ctx.transaction` or `ctx.complete`, or with another driver inside \
    those of `ctx.on(&db)`";
const AFTER_COMPLETION: &str = "after `ctx.complete`. Its work counts as done, and is not retried";
pub(crate) const EARLIER_HOLDER: &str = "waiting for a lease that was already held at startup. If \
    its holder was killed, the job starts after the lease's expiry and any backoff";

/// For a run whose job has started. `is_last`: its release is expected to give the work up.
pub(super) fn end(run: &Run, verdict: &Verdict, error: &dyn fmt::Display, is_last: bool) {
    let (lease, job) = (run.id.name.as_str(), &*run.info.job);
    let (work_key, attempt) = (run.info.work_key.as_deref(), run.info.attempt);
    if let Some(note) = RunWork::of(&run.id).unused_steps.note().filter(|_| run.lease.is_released())
    {
        let has_many = RunWork::of(&run.id).unused_steps.names().len() >= MANY_STEPS;
        let advice = if has_many { format!(". {ROW_ADVICE}") } else { String::new() };
        warn!(
            target: TARGET, lease, job, work_key, attempt,
            "the work is done, but {note}. Check that their writes agree with its result{advice}"
        );
    }
    if let Some(why) = verdict.uncommitted {
        warn!(
            target: TARGET, lease, job, work_key, attempt,
            "the job has succeeded, but one of its fenced transactions was not committed: {why}"
        );
    }
    if verdict.report == Report::Succeeded {
        if run.reporting.is_detached {
            info!(target: TARGET, lease, job, work_key, attempt, "the job has succeeded");
        }
        return;
    }
    let what = if verdict.outcome == PANICKED { "panicked" } else { "failed" };
    let error = error_text(run, error, LONGEST_ERROR);
    macro_rules! log {
        ($level:ident, $($message:tt)+) => {
            $level!(target: TARGET, lease, job, work_key, attempt, error, $($message)+)
        };
    }
    // After `start`, no caller may be waiting for the error, and only a scheduler would retry.
    let is_unattended = run.reporting.is_detached
        && !is_last
        && !run.reporting.is_retried
        && !RunWork::of(&run.id).attempt.as_ref().is_some_and(|it| it.row().has_scheduler);
    let is_unknown = matches!(verdict.report, Report::Unknown(_));
    // After an early COMMIT, even a write in `ctx.transaction` finds its connection read-only.
    let advice = if is_read_only_error(&error) && !is_unknown { READ_ONLY_ADVICE } else { "" };
    match (verdict.stopped_for, verdict.work) {
        (Some(Stop::Pause), _) => log!(info, "the job has stopped for a pause"),
        (Some(Stop::Shutdown), _) => log!(info, "the job has stopped for a shutdown"),
        (_, WorkEnd::Postponed(delay)) => {
            log!(info, "the job has postponed its work for {delay:?}");
        }
        _ if verdict.report == Report::Dropped => {
            let after = if run.lease.is_released() { AFTER_COMPLETION } else { "before its end" };
            log!(
                warn,
                "the job was interrupted by the end of the shutdown's grace period, {after}"
            );
        }
        (_, WorkEnd::Interrupted) if run.lease.is_released() => {
            log!(warn, "the job has failed while the service stops, {AFTER_COMPLETION}{advice}");
        }
        (_, WorkEnd::Interrupted) => {
            log!(warn, "the job has failed while the service stops{advice}");
        }
        _ if run.lease.is_released() => {
            log!(error, "the job has {what} {AFTER_COMPLETION}{advice}");
        }
        (_, WorkEnd::Failed | WorkEnd::GivenUp(_)) if is_unattended || is_unknown => {
            log!(error, "the job has {what}{advice}");
        }
        (_, WorkEnd::Lost) => log!(warn, "the job has ended without its lease"),
        _ => log!(warn, "the job has {what}{advice}"),
    }
}

/// For a job that is still running after its completion and its time limit.
pub(super) fn lingering(run: &Run) {
    let is_silent = run.lease.end_of_silence().is_some_and(|end| end <= Instant::now());
    let option = if is_silent { "progress_timeout" } else { "max_runtime" };
    error!(
        target: TARGET, lease = run.id.name.as_str(), job = &*run.info.job,
        work_key = run.info.work_key.as_deref(), attempt = run.info.attempt,
        "the job is still running after `ctx.complete`, and has exceeded its `{option}`. Its \
         work counts as done, so it is neither stopped nor retried. Give its last calls a \
         timeout, or move them before `ctx.complete`"
    );
}

/// By the text of PostgreSQL, MySQL or SQLite, because a job's error can have any type.
fn is_read_only_error(error: &str) -> bool {
    let texts = ["in a read-only transaction", "in a READ ONLY transaction", "a readonly database"];
    texts.iter().any(|text| error.contains(text))
}

/// The event to report if the release gives the work up.
pub(super) fn given_up(
    run: &Run,
    end: &RunEnd,
    error: &dyn fmt::Display,
    span: &Span,
) -> Option<Expected> {
    let owns_row = run.lease.loss().is_none_or(|loss| loss.keeps_row());
    let attempt = RunWork::of(&run.id).attempt.as_ref().filter(|_| owns_row)?;
    let row = attempt.row();
    // After a step, this failure is the only one that counts.
    let is_forgiven = run.state.read(RunState::has_progressed) && row.max_attempts > Some(1);
    let reason = match end.work {
        WorkEnd::GivenUp(why) => why.reason().to_owned(),
        WorkEnd::Failed if attempt.is_last() && !is_forgiven => exhausted(row),
        _ => return None,
    };
    let event = GivenUp {
        job: run.info.job.to_string(),
        work_key: run.info.work_key.as_deref().map(str::to_owned),
        attempt: run.info.attempt.unwrap_or(1),
        error: end.outcome.clone(),
        is_required: row.required || RunWork::of(&run.id).has_steps(),
        ..given_up_event(&run.id.name, row, &reason)
    };
    let error = error_text(run, error, LONGEST_ERROR);
    Some(Expected {
        event,
        error,
        is_repeat: attempt.changes.follows_failure || attempt.changes.gives_up(),
        span: span.clone(),
        reporting: run.reporting.clone(),
        telemetry: run.telemetry().clone(),
    })
}

/// For a repeated job whose previous try has failed with a database error.
pub(crate) fn outage_ended(telemetry: &Telemetry, job: &str, lease: Option<&LeaseName>) {
    let _entered = telemetry.fence_span().entered();
    let lease = lease.map(LeaseName::as_str);
    info!(target: TARGET, lease, job, "the job is no longer delayed: the database works again");
}

/// For a repeated job whose first try has found its lease held.
pub(crate) fn earlier_holder(telemetry: &Telemetry, job: &str, contended: &Contended) {
    let _entered = telemetry.fence_span().entered();
    let Contended { lease, holder, remaining, .. } = contended;
    info!(target: TARGET, %lease, job, holder, expires_in = ?remaining, "{EARLIER_HOLDER}");
}

/// Logs why a job did not start, if no caller gets that error. `was_paused`: so was its last try.
pub(crate) fn not_started<T, E: fmt::Display>(
    telemetry: &Telemetry,
    job: &str,
    lease: Option<&LeaseName>,
    ended: &Result<Judged<T, E>, Panic>,
    was_paused: bool,
) {
    let _entered = telemetry.fence_span().entered();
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
            let error = error_line(message_of(panic), LONGEST_ERROR);
            error!(target: TARGET, lease, job, "the job has panicked: {error}");
        }
        Ok(_) => {}
    }
}
