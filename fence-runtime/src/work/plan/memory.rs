//! What a scheduler remembers of a job's latest success, so that its next plan needs no read.

use std::sync::Arc;

use super::{
    Plan, Step, attempt::Attempt, backlog, changes::ScheduleChange, on_track::OnTrack,
    rules::Rules, snapshot::Snapshot,
};

#[derive(Clone)]
pub(crate) enum Memory {
    OnTrack(OnTrack),
    /// See [`backlog`].
    Backlog(Arc<Snapshot>),
}

impl Memory {
    /// For an attempt that has completed its work under this token, at about `now`.
    pub(crate) fn after(attempt: &Attempt, token: i64, rules: Rules<'_>, now: i64) -> Option<Self> {
        if let Some(snapshot) = backlog::after(attempt, token, now) {
            return Some(Self::Backlog(snapshot.into()));
        }
        // A job that has gone on past its next occurrence has completed long before now.
        attempt.start.next_due.filter(|next_due| *next_due > now)?;
        Some(Self::OnTrack(OnTrack::after(attempt, token, rules)?.done_at(now)))
    }

    /// What a read would find if nothing has changed.
    pub(crate) fn snapshot(&self, lease: &str, rules: Rules<'_>, now: i64) -> Option<Snapshot> {
        match self {
            Self::OnTrack(on_track) => on_track.snapshot(lease, rules, now),
            Self::Backlog(snapshot) => Some(Snapshot { now, ..Snapshot::clone(snapshot) }),
        }
    }
}

impl Plan {
    /// Whether it only starts the next period. Any other plan needs the stored rows.
    pub(crate) fn needs_no_read(&self) -> bool {
        let Step::Start(start) = &self.step else { return false };
        let is_revision = self.changes.schedule.as_ref().is_some_and(ScheduleChange::is_revision);
        (start.is_on_time && !is_revision) || backlog::only_starts(start, &self.changes)
    }
}
