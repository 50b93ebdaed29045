//! Resumes a schedule after the database's clock was ahead and has been corrected.
//!
//! A jump ahead looks like downtime, and settles occurrences that are still to come. They are
//! reopened only inside a gap in which nothing ran, so a clock that is behind repeats no work.

use super::checkpoint::Checkpoint;
use crate::model::schedule::Schedule;

/// The start of the gap that ends with a schedule's registration.
pub(super) const BEFORE_REGISTRATION: i64 = 0;
const GAPS_KEPT: usize = 4;

impl Checkpoint {
    /// Keeps the newest gap and the longest older ones.
    pub(super) fn add_gap(&mut self, after: i64, before: i64) {
        self.gaps.sort_by_key(|(after, before)| after - before);
        self.gaps.truncate(GAPS_KEPT - 1);
        self.gaps.push((after, before));
    }

    /// Reopens the gap that `now` is in, if it has an occurrence to come. `start` is where a new
    /// schedule would start.
    pub(super) fn rewind(&mut self, schedule: &Schedule, now: i64, start: i64) -> bool {
        let gap = self.gaps.iter().find(|(after, before)| {
            (*after..*before).contains(&now)
                && schedule.after(now).is_some_and(|it| it.at < *before)
        });
        let Some(&(after, before)) = gap else { return false };
        if self.settled_at >= before {
            self.early.push((before, self.settled_at));
        }
        self.gaps.retain(|gap| gap.1 < before);
        self.entries.retain(|entry| entry.at >= before);
        self.settled_key.clear();
        self.settled_at = after;
        if after == BEFORE_REGISTRATION {
            self.settled_at = start;
            self.add_gap(after, start + 1);
        }
        true
    }

    pub(super) fn was_early(&self, at: i64) -> bool {
        self.early.iter().any(|(from, through)| (*from..=*through).contains(&at))
    }
}
