//! What a job's options and its caller mean for a work row.

use std::{sync::Arc, time::Duration};

use super::rows::{WorkKind, WorkRow, WorkState};
use crate::model::{
    status_names::UnfinishedCause,
    work::{Policy, Required},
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

#[derive(Clone, Copy)]
pub(crate) struct Rules<'a> {
    pub(crate) policy: &'a Policy,
    pub(crate) caller: Caller,
    pub(crate) has_max_runtime: bool,
    /// Since when a scheduler has had the job with this schedule.
    pub(crate) listed_at: Option<i64>,
    /// The other jobs that this process has on the lease.
    pub(crate) neighbours: &'a [Arc<str>],
}

pub(crate) fn micros(duration: Duration) -> i64 {
    duration.as_micros().try_into().unwrap_or(i64::MAX)
}

impl Rules<'_> {
    pub(super) fn is_scheduler(&self) -> bool {
        self.caller == Caller::Scheduler
    }

    pub(super) fn is_neighbour(&self, job: &str) -> bool {
        self.neighbours.iter().any(|it| **it == *job)
    }

    fn has_backoff(&self) -> bool {
        self.is_scheduler() || self.policy.retry.is_set()
    }

    /// False for `run`, which starts at once, even if the work was given up.
    pub(super) fn backs_off(&self) -> bool {
        self.caller != Caller::Run && self.has_backoff()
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
        (had_attempts_left || row.is_exhausted(row.max_attempts))
            && (!self.backs_off() || !self.is_exhausted(row))
    }

    /// Work that is listed or has used steps stays required, whatever the options become.
    pub(super) fn is_required(&self, row: &WorkRow) -> bool {
        let by_options = match (row.kind, self.policy.required) {
            (WorkKind::Once, Required::Unset) => self.is_scheduler() || row.required,
            (WorkKind::Once, required) => required.is_on(),
            (WorkKind::Occurrence, required) if row.ordinal.is_some() => {
                required.is_on() && row.times().is_some_and(|times| !times.is_empty())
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

    /// The row as its next attempt leaves it. Dismissed work stays dismissed until it commits a
    /// step or succeeds.
    pub(super) fn attempt(&self, mut row: WorkRow, now: i64) -> WorkRow {
        self.adopt(&mut row);
        (row.required, row.max_attempts) = (self.is_required(&row), self.max_attempts(&row));
        if row.state != WorkState::Dismissed {
            row.state = WorkState::Running;
            row.cause = row.cause.filter(|_| row.required || row.request_id.is_some());
        }
        row.attempts = row.attempts.saturating_add(1);
        let delay = self.has_backoff().then(|| self.policy.retry.delay(row.counted_attempts()));
        let backoff = delay.map_or(0, micros);
        (row.started_at, row.backoff, row.retry_at) =
            (Some(now), Some(backoff), Some(now + backoff));
        (row.outcome, row.updated_at) = (None, now);
        row
    }
}
