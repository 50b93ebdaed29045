//! Plans a job that should always run.
//!
//! It has the state row of a schedule. `settled_at` is when its latest run started. `next_at` is
//! when its current series of failures started, so that a crash loop becomes overdue.

use super::{
    Idle, Plan, Rules, Step, Update,
    draft::Draft,
    snapshot::{CLOCK_TOLERANCE, Snapshot},
};
use crate::error::{Error, ErrorKind};

/// Its `schedule`.
pub(crate) const CONTINUOUS: &str = "continuous";
/// A run that lasts this many microseconds ends a series of failures.
pub(crate) const STABLE_AFTER: i64 = 60_000_000;

pub(crate) fn plan_continuous(snapshot: &Snapshot, rules: Rules<'_>) -> Result<Plan, Error> {
    if snapshot.is_running() {
        return Ok(Plan::confirm());
    }
    let (now, stored) = (snapshot.now, snapshot.state.as_ref());
    let mut update = Update {
        schedule: Some(CONTINUOUS.to_owned()),
        checkpoint: stored.and_then(|state| state.checkpoint.clone()),
        settled_at: Some(now),
        next_at: Some(now),
        next_after_success: Some(now),
        ..Update::default()
    };
    let start = |attempt| Step::Start { attempt, occurrence: None };
    let active = stored.filter(|state| state.next_at.is_some());
    let Some(state) = active.filter(|state| state.schedule.as_deref() == Some(CONTINUOUS)) else {
        if active.is_some_and(|it| !it.is_rejected() || has_periods(snapshot)) {
            let message = "the job has a stored schedule, whose periods a continuous job would \
                           lose. Run `fence retire` for it, or give it another `name`";
            return Err(Error::new(ErrorKind::Config, message));
        }
        let registration = Some(Update { clears_attempts: true, ..update.clone() });
        return Ok(Plan { registration, ..Plan::new(start(1), update, false) });
    };
    let ended = snapshot.attempt_end();
    let has_failed = state.attempts > 0 && state.backoff > 0 && !state.has_succeeded();
    let is_stable = ended.saturating_sub(state.settled_at.unwrap_or(now)) >= STABLE_AFTER;
    let (attempt, until) = if is_stable || ended > now + CLOCK_TOLERANCE {
        (1, now)
    } else if has_failed {
        (update.next_at, update.next_after_success) = (state.next_at, state.next_at);
        (state.attempts.saturating_add(1), snapshot.retry_at())
    } else if state.has_succeeded() {
        let delay = rules.policy.retry.delay(1).as_micros().try_into().unwrap_or(0);
        (1, ended.saturating_add(delay))
    } else {
        (1, now)
    };
    let wait = Step::Wait { until: Some(until), why: Idle::Backoff };
    Ok(Plan::new(if until > now { wait } else { start(attempt) }, update, false))
}

fn has_periods(rejected: &Snapshot) -> bool {
    Draft::load(rejected).is_ok_and(|draft| draft.checkpoint.former.is_some())
}
