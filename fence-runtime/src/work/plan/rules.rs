//! What a job's options and its caller mean for a work row.

use std::{collections::HashSet, sync::Arc, time::Duration};

use super::{
    phase::{Delay, Phase},
    rows::{WorkKind, WorkRow, WorkState},
    snapshot::Snapshot,
};
use crate::{
    base::model::{micros::micros, status_names::UnfinishedCause, work::Policy},
    lease::state::job_names::Neighbour,
};

/// How often a request is tried, unless the job has `max_attempts`.
const REQUEST_ATTEMPTS: i64 = 3;

/// What starts a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Caller {
    Run,
    Repeat,
    Scheduler,
}

/// What a plan needs to know about the call of `run_due` that makes it.
#[derive(Clone)]
pub(crate) struct InPass {
    /// When the call began, by the database's clock.
    pub(crate) start: i64,
    /// The job's work keys that the call has run. It attempts each at most once.
    pub(crate) attempted: Arc<HashSet<String>>,
}

#[derive(Clone, Copy)]
pub(crate) struct Rules<'a> {
    pub(crate) policy: &'a Policy,
    pub(crate) caller: Caller,
    pub(crate) max_runtime: Option<Duration>,
    /// That option or `progress_timeout` ends a run that hangs.
    pub(crate) has_time_limit: bool,
    /// Since when a scheduler has had the job with this schedule.
    pub(crate) listed_at: Option<i64>,
    pub(crate) pass: Option<&'a InPass>,
    /// The other jobs that this process has on the lease.
    pub(crate) neighbours: &'a [Neighbour],
    /// A list has not loaded since the job was added, so a neighbour may be missing.
    pub(crate) awaits_lists: bool,
    /// The job's scheduler has planned it with these settings before.
    pub(crate) is_registered: bool,
}

impl Rules<'_> {
    pub(super) fn is_scheduler(&self) -> bool {
        self.caller == Caller::Scheduler
    }

    /// A scheduler that keeps running, unlike `run_due`.
    pub(super) fn is_standing(&self) -> bool {
        self.is_scheduler() && self.pass.is_none()
    }

    pub(super) fn is_neighbour(&self, job: &str) -> bool {
        self.neighbours.iter().any(|it| *it.name == *job)
    }

    /// Whether this is the job's name, or one in its `renamed_from`.
    pub(crate) fn is_own_name(&self, name: &str) -> bool {
        *self.policy.job == *name || self.policy.renamed_from.iter().any(|it| **it == *name)
    }

    fn has_backoff(&self) -> bool {
        self.is_scheduler() || self.policy.retry.is_set()
    }

    /// False for `run`, which starts at once, even if the work was given up.
    pub(super) fn backs_off(&self) -> bool {
        self.caller != Caller::Run
    }

    /// In microseconds, after this many failures.
    pub(crate) fn backoff(&self, failures: i64) -> i64 {
        if self.has_backoff() { micros(self.policy.retry.delay(failures)) } else { 0 }
    }

    /// When the row's next attempt may start. Even `run` waits for a unit that its job postponed,
    /// and for the option `delay`.
    pub(super) fn due_at(&self, snapshot: &Snapshot, row: &WorkRow) -> i64 {
        let is_postponed = row.phase().delay() == Delay::Postponed && row.public_key().is_some();
        let period = row.times().filter(|_| self.is_standing());
        let commit_wait = period.and_then(|it| self.end_of_commit_wait(it, snapshot.now));
        let wait = row.waits_until(self.policy.delay, snapshot.now).or(commit_wait);
        let earliest = wait.unwrap_or(snapshot.now);
        if self.backs_off() || is_postponed {
            snapshot.retry_at(row).max(earliest)
        } else {
            earliest
        }
    }

    /// Whether `run_due` leaves the row's next attempt to its next call.
    pub(super) fn is_attempted(&self, row: &WorkRow) -> bool {
        self.pass.is_some_and(|pass| pass.attempted.contains(&row.work_key))
    }

    /// Whether the occurrence has become due while `run_due` is running.
    pub(crate) fn is_after_pass_start(&self, row: &WorkRow, now: i64) -> bool {
        let Some((pass, end)) = self.pass.zip(row.period_end) else { return false };
        // A failed period is retried even if a new, longer delay has not passed.
        let delayed = Some(end.saturating_add(self.policy.delay)).filter(|at| *at <= now);
        delayed.unwrap_or(end) > pass.start
    }

    pub(super) fn max_attempts(&self, row: &WorkRow) -> Option<i64> {
        let limit = self.policy.retry.max_attempts().map(i64::from);
        match row.kind {
            WorkKind::Extra => Some(1),
            _ if row.is_only_requested() => limit.or(Some(REQUEST_ATTEMPTS)),
            _ => limit,
        }
    }

    pub(super) fn is_exhausted(&self, row: &WorkRow) -> bool {
        row.is_exhausted(self.max_attempts(row))
    }

    /// Whether unfinished or dropped work is tried again without a request: by `run`, after
    /// `max_attempts` was raised, or when its job is back from retirement.
    pub(super) fn reopens(&self, row: &WorkRow) -> bool {
        let had_attempts_left = matches!(row.cause, None | Some(UnfinishedCause::Retired));
        let may_continue = had_attempts_left || row.is_exhausted(row.max_attempts);
        match row.phase() {
            Phase::Stopped | Phase::Refused if !self.backs_off() => {
                may_continue || row.cause == Some(UnfinishedCause::GivenUp)
            }
            Phase::Stopped => may_continue && !self.is_exhausted(row),
            _ => false,
        }
    }

    /// The options can make a period required, but never lower that. Other work stays required once
    /// it is listed or has used steps.
    pub(super) fn is_required(&self, row: &WorkRow) -> bool {
        let by_options = match row.kind {
            WorkKind::Once => self.policy.required,
            WorkKind::Occurrence if row.ordinal.is_some() => {
                let has_period = row.times().is_some_and(|times| !times.is_empty());
                has_period && (self.policy.required || row.required)
            }
            _ => false,
        };
        by_options || row.has_steps || (row.required && row.cause.is_some())
    }

    /// Gives the row this job's name, and notes whether a scheduler has it.
    pub(super) fn adopt(&self, row: &mut WorkRow) {
        if row.schedule_id.is_none() {
            row.job = self.policy.job.to_string();
        }
        row.has_scheduler |= self.is_scheduler();
    }

    /// From when `once` work is late unless it makes progress: the longest backoff after its first
    /// failure, or after the end of its first postponement. If the attempt that follows starts
    /// late, as after a pause, that time does not count.
    fn deadline(&self, row: &WorkRow, now: i64) -> Option<i64> {
        let has_failed = self.has_backoff() && row.counted_attempts() > 0;
        let stalled_since = match row.phase() {
            Phase::Waiting(Delay::Postponed) => Some(now),
            // Otherwise a request after each failure would keep the work from becoming overdue.
            Phase::Waiting(Delay::None) | Phase::Lost(Delay::None) => {
                let ends_backoff = row.request_id.is_some() && row.cause.is_none();
                (ends_backoff && row.attempts > 0).then_some(now)
            }
            _ => has_failed.then(|| now.saturating_sub(row.delay_length())),
        };
        let longest = micros(self.policy.retry.longest_delay());
        let deadline = row.first_due_at.or(stalled_since.map(|at| at.saturating_add(longest)));
        // The clock may have been ahead.
        deadline.min(Some(now + longest))
    }

    /// The row as its next attempt leaves it. Dismissed work stays dismissed until it commits a
    /// step or succeeds.
    pub(super) fn attempt(&self, mut row: WorkRow, now: i64) -> WorkRow {
        self.adopt(&mut row);
        if row.kind == WorkKind::Once {
            row.first_due_at = self.deadline(&row, now);
        }
        (row.required, row.max_attempts) = (self.is_required(&row), self.max_attempts(&row));
        if !matches!(row.phase(), Phase::Dismissed(_) | Phase::Cancelled) {
            row.state = WorkState::Running;
            row.cause = row.cause.filter(|_| row.required || row.request_id.is_some());
        }
        row.attempts = row.attempts.saturating_add(1);
        let backoff = self.backoff(row.counted_attempts());
        (row.started_at, row.backoff, row.retry_at) =
            (Some(now), Some(backoff), Some(now + backoff));
        (row.outcome, row.updated_at) = (None, now);
        row
    }
}
