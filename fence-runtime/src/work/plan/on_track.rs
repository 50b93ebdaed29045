//! Plans a job's next occurrence from memory, so that a run on time needs no read.
//!
//! After a success on time, the job has no work row, and its schedule row follows from its options
//! and a few numbers. The acquire confirms what such a plan assumes:
//!
//! | assumption | confirmed by |
//! |---|---|
//! | nothing else has run on the lease, and no work was cancelled | the lease's token |
//! | the job was not edited, renamed or retired | the schedule row's `version` |
//! | the occurrence is due | the database's clock, see [`Attempt::valid`] |
//! | neither the job nor its lease is paused | the same test as for any plan |

use std::{
    hash::{DefaultHasher, Hash, Hasher},
    num::NonZeroI64,
};

use super::{
    attempt::Attempt,
    rows::ScheduleRow,
    rules::Rules,
    snapshot::{LeaseState, Snapshot},
};
use crate::base::model::completion::Completion;

/// What a scheduler remembers of a run. It has one for each schedule, so it must stay small.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OnTrack {
    version: NonZeroI64,
    token: i64,
    ordinal: i64,
    assigned_until: i64,
    done_at: i64,
    schedule_id: u16,
    /// See [`ScheduleRow::hash_of_options`].
    options: u32,
}

impl OnTrack {
    /// For an attempt that has completed its work under this token. `None` if the job's next plan
    /// could depend on anything that is not remembered.
    pub(crate) fn after(attempt: &Attempt, token: i64, rules: Rules<'_>) -> Option<Self> {
        let stored = &attempt.changes.schedule.as_ref().filter(|_| attempt.start.is_on_time)?.row;
        let this = Self {
            version: NonZeroI64::new(attempt.changes.version)?,
            token,
            ordinal: stored.ordinal,
            assigned_until: stored.assigned_until?,
            done_at: attempt.row().started_at?,
            schedule_id: stored.schedule_id.try_into().ok()?,
            options: stored.hash_of_options(),
        };
        // After an edit, the last period or the next one may not be a regular one.
        let row = this.row(&stored.lease_name, rules)?;
        let next = row.first_unassigned(rules.policy.schedule.as_ref()?)?;
        (row.last_key == stored.last_key && Some(next.at) == stored.next_due_at).then_some(this)
    }

    /// `time` is the scheduler's estimate of the database's clock.
    pub(crate) fn done_at(self, time: i64) -> Self {
        Self { done_at: time.max(self.done_at), ..self }
    }

    /// What a read would find if nothing has changed. `None` if the job has other options now.
    pub(crate) fn snapshot(&self, lease: &str, rules: Rules<'_>, now: i64) -> Option<Snapshot> {
        let (row, Self { token, done_at, .. }) = (self.row(lease, rules)?, *self);
        Some(Snapshot {
            now,
            is_remembered: true,
            lease_name: lease.to_owned(),
            lease: Some(LeaseState { token, ..LeaseState::default() }),
            completions: vec![Completion { key: row.last_key.clone()?, token, done_at }],
            schedule: Some(row),
            ..Snapshot::default()
        })
    }

    /// The columns that are not remembered have placeholder values. They only decide which
    /// occurrence is next, which [`after`](Self::after) compares with the stored row, and a plan
    /// that would write one of them is not used.
    fn row(&self, lease: &str, rules: Rules<'_>) -> Option<ScheduleRow> {
        let (schedule, end) = (rules.policy.schedule.as_ref()?, self.assigned_until);
        let mut row = ScheduleRow {
            schedule: Some(schedule.text().to_owned()),
            assigned_until: Some(end),
            last_key: Some(schedule.latest(end)?.key),
            ordinal: self.ordinal,
            span_start: Some(end),
            version: self.version.get(),
            ..ScheduleRow::new(lease, self.schedule_id.into(), &rules.policy.job, end)
        };
        row.set_options(rules);
        (row.hash_of_options() == self.options).then_some(row)
    }
}

impl ScheduleRow {
    /// A hash of the job's name, schedule and options. The function that makes a job may return
    /// others at any time, not only at a reload.
    fn hash_of_options(&self) -> u32 {
        let mut hasher = DefaultHasher::new();
        (&self.job, &self.schedule, self.required).hash(&mut hasher);
        (self.catch_up, self.max_attempts, self.starts_at, self.has_max_runtime).hash(&mut hasher);
        self.start_delay.hash(&mut hasher);
        hasher.finish() as u32
    }
}
