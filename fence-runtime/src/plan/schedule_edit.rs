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
    /// The latest final occurrence up to `horizon`, if it belongs to another schedule.
    pub(super) fn former_run(&self, schedule: &Schedule, horizon: i64) -> Option<&Entry> {
        let done = self.entries.iter().filter(|it| it.is_final() && it.at < horizon);
        let latest = done.max_by_key(|it| it.at)?;
        let is_former = latest.schedule != schedule.text();
        (is_former && !is_resized(&latest.schedule, schedule)).then_some(latest)
    }

    /// The occurrence whose period ends where that of `occurrence` starts. An unfinished one of
    /// another schedule does not count, because nobody may ever retry it.
    pub(super) fn predecessor(&self, occurrence: &Entry) -> Option<&Entry> {
        let before = self.entries.iter().filter(|entry| match entry.status {
            Status::Moved => false,
            _ if entry.key == occurrence.key => false,
            _ if entry.schedule == occurrence.schedule => entry.at < occurrence.at,
            Status::Done | Status::GivenUp => entry.at < occurrence.next,
            Status::Open => false,
        });
        before.max_by_key(|entry| (entry.at, entry.schedule == occurrence.schedule))
    }
}

impl Entry {
    /// Its period is done, or recorded for a rerun. No other occurrence may take it over.
    fn is_final(&self) -> bool {
        matches!(self.status, Status::Done | Status::GivenUp)
    }

    /// Whether a `missed` occurrence of a new schedule lies in time for which this one's schedule
    /// had nothing due. It was then not really missed, and the next run takes its period.
    pub(super) fn spans(&self, missed: &Entry) -> bool {
        self.schedule != missed.schedule && (self.covers(missed) || missed.next <= self.next)
    }

    /// Whether this occurrence ran with a period that leaves out that of an unfinished one.
    pub(super) fn has_passed(&self, unfinished: &Entry) -> bool {
        self.is_final() && self.schedule == unfinished.schedule && self.at > unfinished.at
    }

    /// Whether `occurrence` is within half a period of this one, by the shorter of their periods.
    pub(super) fn covers(&self, occurrence: &Entry) -> bool {
        let Entry { previous, at, next, .. } = *occurrence;
        let period = if at > self.at { at - previous } else { next - at };
        (at - self.at).abs() < period.min(self.next - self.at) / 2
    }
}
