//! Logs the result of a run that no caller may be waiting for.

use std::{
    fmt,
    panic::{AssertUnwindSafe, catch_unwind},
};

use tracing::{debug, error, info, warn};

use crate::{
    model::lease::LeaseName,
    run::{PANICS_WHEN_SHOWN, Panic, error::RunError, message_of},
    text::error_line,
};

/// Log filters name this target, so it does not follow the module path.
const TARGET: &str = "fence_runtime::repeat";

/// What makes the end of a run less worth telling.
pub(crate) struct Known {
    pub(crate) is_stopping: bool,
    pub(crate) is_still_paused: bool,
}

pub(crate) fn log<T, E: fmt::Display>(
    job: &str,
    lease: Option<&LeaseName>,
    ended: &Result<Result<T, RunError<E>>, Panic>,
    known: Known,
) {
    let lease = lease.map(LeaseName::as_str);
    // Formatting the job's error runs the user's code.
    if catch_unwind(AssertUnwindSafe(|| write(job, lease, ended, known))).is_err() {
        error!(target: TARGET, lease, job, "the job has failed, and {PANICS_WHEN_SHOWN}");
    }
}

fn write<T, E: fmt::Display>(
    job: &str,
    lease: Option<&str>,
    ended: &Result<Result<T, RunError<E>>, Panic>,
    known: Known,
) {
    match ended {
        Ok(Ok(_)) => info!(target: TARGET, lease, job, "the job has succeeded"),
        Ok(Err(RunError::Paused(error))) if !known.is_still_paused => {
            info!(target: TARGET, lease, job, "{error}");
        }
        Ok(Err(error)) if error.is_skipped() => {
            debug!(target: TARGET, lease, job, "not started: {error}")
        }
        Ok(Err(RunError::Postponed { delay, .. })) => {
            info!(target: TARGET, lease, job, "the job has postponed its work for {delay:?}");
        }
        Ok(Err(RunError::Fence(error))) => {
            error!(target: TARGET, lease, job, "not started: {error}")
        }
        Ok(Err(error @ (RunError::Lost { .. } | RunError::Stopped { .. }))) => {
            warn!(target: TARGET, lease, job, "the job has failed: {}", bounded(error));
        }
        // As a job does that is told to stop half-way.
        Ok(Err(error @ (RunError::Job(_) | RunError::Uncommitted(_)))) if known.is_stopping => {
            warn!(
                target: TARGET,
                lease, job, "the job has failed while the service stops: {}", bounded(error)
            );
        }
        Ok(Err(error)) => {
            error!(target: TARGET, lease, job, "the job has failed: {}", bounded(error))
        }
        Err(panic) => {
            let message = bounded(message_of(panic));
            error!(target: TARGET, lease, job, "the job has panicked: {message}")
        }
    }
}

/// A job's error may be huge, or contain control characters or a password.
fn bounded(error: impl fmt::Display) -> String {
    error_line(error, 4000)
}
