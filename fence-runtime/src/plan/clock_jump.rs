//! Resumes a schedule after the database's clock was ahead and has been corrected.
//!
//! A jump ahead looks like downtime, and settles occurrences that are still to come. They are
//! reopened only inside a gap in which nothing ran, so a clock that is behind repeats no work.

use super::{
    checkpoint::{Checkpoint, Entry, Span, Status},
    draft::Draft,
};
use crate::model::{period::Times, schedule::Schedule, status_names::UnfinishedCause};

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

    /// The next time that was settled early, if the clock has reached it.
    pub(super) fn early_at(&self, now: i64) -> Option<(i64, i64)> {
        let frontier = self.frontier().unwrap_or(self.settled_at);
        self.early.iter().copied().filter(|it| it.1 > frontier && it.0 <= now).min()
    }

    /// Release 549b891 starts an early time at its first occurrence instead of that one's period,
    /// and leaves out the occurrences that still have an entry.
    pub(super) fn adopt_early(&mut self, schedule: Option<&Schedule>, now: i64) {
        for (from, _) in &mut self.early {
            *from = schedule.and_then(|it| it.latest(*from - 1)).map_or(*from, |it| it.at + 1);
        }
        let is_ahead = |it: &mut Entry| {
            it.status != Status::Open && it.times.previous > self.settled_at.max(now)
        };
        let ahead = self.entries.extract_if(.., is_ahead).filter(|it| !it.times.is_empty());
        self.early.extend(ahead.map(|it| (it.times.previous + 1, it.times.at)));
    }
}

impl Draft<'_> {
    /// Reopens the gap that the clock is in, if it has an occurrence to come. A new schedule would
    /// start after `start`.
    pub(super) fn rewind(&mut self, schedule: &Schedule, start: i64) -> bool {
        let now = self.now;
        let gap = self.checkpoint.gaps.iter().find(|(after, before)| {
            (*after..*before).contains(&now)
                && schedule.after(now).is_some_and(|it| it.at < *before)
        });
        let Some(&(after, before)) = gap else { return false };
        for at in 0..self.checkpoint.entries.len() {
            let entry = &self.checkpoint.entries[at];
            if entry.status == Status::Open && entry.times.at >= before {
                self.pass_over(at, UnfinishedCause::GivenUp, "the clock was ahead when it was due");
            }
        }
        let checkpoint = &mut self.checkpoint;
        let known = checkpoint.entries.iter().find(|it| it.times.at == before);
        let end = known.map_or_else(|| schedule.times(before), |it| it.times).previous;
        let early = checkpoint.frontier().filter(|frontier| *frontier >= before);
        checkpoint.early.retain(|(_, through)| *through >= before);
        checkpoint.early.extend(early.map(|through| (end + 1, through)));
        checkpoint.gaps.retain(|gap| gap.1 < before);
        checkpoint.entries.retain(|entry| entry.times.at <= after);
        checkpoint.spans.retain(|span| span.first <= after);
        if let Some(span) = checkpoint.spans.last_mut().filter(|span| span.last > after) {
            let last = Schedule::parse(&span.schedule).ok().and_then(|it| it.latest(after));
            (span.last, span.last_key) = (after, last.map(|it| it.key).unwrap_or_default());
        }
        (checkpoint.settled_at, checkpoint.settled_key) = (after, String::new());
        (checkpoint.edited_at, checkpoint.on_track_at) = (checkpoint.edited_at.min(now), now);
        checkpoint.resumed_at = checkpoint.resumed_at.min(now);
        self.update.reopened = Some((after, before));
        if after == BEFORE_REGISTRATION {
            self.start_after(start);
        }
        true
    }

    /// Moves the frontier past a time that was settled early.
    pub(super) fn pass_early(&mut self, schedule: &Schedule, (from, through): (i64, i64)) {
        // After an edit, no occurrence may end where that time starts.
        if let Some(previous) = self.checkpoint.frontier().filter(|frontier| *frontier < from - 1)
            && let Some(next) = self.checkpoint.first_unassigned(schedule)
        {
            let times = Times { previous, at: from - 1, next: next.at };
            self.add(schedule, Entry::new(schedule, &next.key, times), false);
        }
        let (last_key, schedule) = Default::default();
        let unknown = Span { previous: from - 1, first: from, last: through, last_key, schedule };
        self.checkpoint.extend(unknown, true);
        self.checkpoint.on_track_at = self.checkpoint.on_track_at.max(through);
    }
}
