//! Relates a schedule's occurrences to those that ran under the job's former schedule.
//!
//! During a deploy, replicas alternate between the two. These rules therefore depend on what ran,
//! not on which schedule is newer.

use super::checkpoint::{Checkpoint, Entry, Status};
use crate::model::schedule::Schedule;

/// Whether both are `every`, with different lengths. The job then runs at once, as a new one does.
pub(super) fn is_resized(former: &str, schedule: &Schedule) -> bool {
    let Some(interval) = schedule.interval().filter(|_| former != schedule.text()) else {
        return false;
    };
    Schedule::parse(former).ok().and_then(|it| it.interval()).is_some_and(|it| it != interval)
}

impl Checkpoint {
    /// The latest completed occurrence up to `horizon`, if it belongs to another schedule.
    pub(super) fn former_run(&self, schedule: &Schedule, horizon: i64) -> Option<&Entry> {
        let done = self.entries.iter().filter(|it| it.status == Status::Done && it.at < horizon);
        let latest = done.max_by_key(|it| it.at)?;
        let is_former = latest.schedule != schedule.text();
        (is_former && !is_resized(&latest.schedule, schedule)).then_some(latest)
    }

    /// Where the period of `occurrence` starts, if it is the first one after an edit.
    pub(super) fn start_after_edit(&self, occurrence: &Entry) -> Option<i64> {
        let is_own = |entry: &Entry| entry.schedule == occurrence.schedule;
        let before = self.entries.iter().filter(|entry| match is_own(entry) {
            true => entry.status != Status::Moved && entry.at < occurrence.at,
            false => entry.status == Status::Done && entry.at < occurrence.next,
        });
        let latest = before.max_by_key(|entry| entry.at)?;
        (!is_own(latest)).then(|| latest.at.min(occurrence.at))
    }
}

impl Entry {
    /// Whether this occurrence has taken over the period of an unfinished one of another schedule.
    pub(super) fn replaces(&self, unfinished: &Entry) -> bool {
        self.schedule != unfinished.schedule
            && self.status != Status::Moved
            && (self.previous..self.at).contains(&unfinished.previous)
    }

    /// Whether `occurrence` is within half a period of this one, by the shorter of their periods.
    pub(super) fn covers(&self, occurrence: &Entry) -> bool {
        let Entry { previous, at, next, .. } = *occurrence;
        let period = if at > self.at { at - previous } else { next - at };
        (at - self.at).abs() < period.min(self.next - self.at) / 2
    }
}
