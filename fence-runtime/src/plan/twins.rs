//! Two jobs with one lease and one schedule share their keys. So they are taken for one job that
//! was renamed, and neither takes on a period that the other has listed or dismissed. That still
//! holds for the periods of that schedule after either has been given another.
//!
//! A period that one still tries is never left to it: each could then rely on the other.

use std::sync::Arc;

use super::{
    INVALID,
    checkpoint::{Checkpoint, DISMISSED, Entry, LISTED, Status},
    draft::Draft,
    snapshot::{Snapshot, State},
    unfinished::Owed,
};
use crate::model::schedule::Schedule;

/// Another job of the lease.
pub(super) struct Twin {
    pub(super) job: Arc<str>,
    pub(super) checkpoint: Checkpoint,
    /// Its last valid one.
    pub(super) schedule: String,
    pub(super) is_retired: bool,
}

impl Twin {
    fn has_closed(&self, Entry { key, schedule, times, .. }: &Entry) -> bool {
        let (twin, own) = (&self.checkpoint, self.checkpoint.entry(key));
        let closed = own.filter(|it| {
            it.status != Status::Open
                && matches!(it.token, LISTED | DISMISSED)
                && [&it.schedule, &self.schedule].contains(&schedule)
        });
        if !twin.required.is_on() {
            // It lists only periods with steps.
            return closed.is_some();
        }
        let spans = twin.spans.iter().filter(|span| span.schedule == *schedule);
        let mut periods = spans.filter_map(|it| it.period_of(key)).chain(closed.map(|it| it.times));
        own.is_none_or(|entry| entry.status != Status::Open)
            && periods.any(|it| it.previous <= times.previous)
    }
}

impl Draft<'_> {
    /// Whatever their schedules are now, because each period names its own. Empty unless they were
    /// read.
    pub(super) fn other_jobs(&self) -> impl Iterator<Item = Twin> {
        self.snapshot.others.iter().filter_map(|(job, other)| {
            // An attempt that has not ended may be interrupted, and then does not count.
            let attempts = (other.attempts - i64::from(other.outcome.is_none())).max(0);
            let state = Some(State { attempts, ..other.clone() });
            let completions = self.snapshot.completions.clone();
            let snapshot = Snapshot { now: self.now, state, completions, ..Snapshot::default() };
            let Draft { checkpoint, is_retired, .. } = Draft::load(&snapshot).ok()?;
            let valid = other.schedule.as_ref().filter(|it| !it.starts_with(INVALID));
            let schedule = valid.or(checkpoint.former.as_ref())?.clone();
            Some(Twin { job: job.clone(), checkpoint, schedule, is_retired })
        })
    }

    pub(super) fn meet_twins(&mut self) {
        let lists = |it: &Twin| it.checkpoint.required.is_on() || it.checkpoint.uses_steps;
        self.twins = self.other_jobs().filter(lists).collect();
        (0..self.checkpoint.entries.len()).for_each(|at| self.leave_to_twin(at));
    }

    /// Closes an open occurrence if a twin has. With steps it must be finished or listed, or their
    /// records would stay.
    pub(super) fn leave_to_twin(&mut self, at: usize) {
        let Checkpoint { entries, on_track_at, .. } = &mut self.checkpoint;
        let entry = &mut entries[at];
        if entry.status == Status::Open
            && entry.token != LISTED
            && !entry.has_steps
            && self.twins.iter().any(|twin| twin.has_closed(entry))
        {
            (entry.status, entry.token) = (Status::GivenUp, DISMISSED);
            *on_track_at = entry.times.at.max(*on_track_at);
        }
    }

    /// Stops trying the periods that are about to be dismissed under a twin. Returns whether it has
    /// tried any, or `None` if one is running.
    pub(super) fn yield_to_twin(&mut self, dismissed: &[Owed]) -> Option<bool> {
        let is_dismissed = |Entry { key, schedule, times, .. }: &Entry| {
            // Another schedule may have the key for other work, as a month has that of a day.
            dismissed.iter().any(|part| match part.period_of(key) {
                Some(it) if part.span.schedule == *schedule => it.previous <= times.previous,
                Some(it) => (it.previous, it.at) == (times.previous, times.at),
                None => false,
            })
        };
        if self.snapshot.is_running() && self.current().is_some_and(is_dismissed) {
            return None;
        }
        let tried = self.checkpoint.open().filter(|it| it.token != LISTED && is_dismissed(it));
        let tried = Vec::from_iter(tried.map(|it| (it.key.clone(), it.times.at)));
        for (key, at) in &tried {
            self.dismiss(key);
            self.checkpoint.on_track_at = self.checkpoint.on_track_at.max(*at);
        }
        Some(!tried.is_empty())
    }

    /// What is left of a range after the periods at its start that a twin has closed.
    pub(super) fn rest_of(&self, mut range: Owed, schedule: &Schedule) -> Option<Owed> {
        for twin in self.twins.iter().map(|it| &it.checkpoint).filter(|it| it.required.is_on()) {
            let first_open = twin.open().map(|it| it.times.at).min().unwrap_or(i64::MAX);
            for span in twin.spans.iter().filter(|span| span.schedule == schedule.text()) {
                let through = span.last.min(first_open - 1).min(range.span.last);
                if span.previous <= range.span.previous {
                    range = range.after(through)?;
                }
            }
        }
        Some(range)
    }
}
