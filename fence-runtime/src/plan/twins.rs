//! Two jobs with one lease and one schedule share their keys. So they are taken for one job that
//! was renamed, and neither takes on a period that the other has listed or dismissed.
//!
//! A period that one still tries is never left to it: each could then rely on the other.

use super::{
    INVALID,
    checkpoint::{Checkpoint, DISMISSED, Entry, LISTED, Status},
    draft::Draft,
    unfinished::Owed,
};
use crate::model::schedule::Schedule;

impl Checkpoint {
    fn has_closed(&self, Entry { key, schedule, times, .. }: &Entry) -> bool {
        let spans = self.spans.iter().filter(|span| span.schedule == *schedule);
        self.entry(key).is_none_or(|entry| entry.status != Status::Open)
            && spans.filter_map(|it| it.period_of(key)).any(|it| it.previous <= times.previous)
    }
}

impl Draft<'_> {
    /// Finds the job's twins among the lease's other schedules, if those were read.
    pub(super) fn meet_twins(&mut self, schedule: &Schedule, listed_at: i64) {
        for other in &self.snapshot.others {
            let Some(twin) = other.checkpoint.as_deref().and_then(Checkpoint::parse) else {
                continue;
            };
            let valid = other.schedule.as_ref().filter(|it| !it.starts_with(INVALID));
            if valid.or(twin.former.as_ref()).is_none_or(|text| text != schedule.text()) {
                continue;
            }
            if self.snapshot.state.is_none() && other.next_at.is_none() && twin.retired_at.is_some()
            {
                self.checkpoint.resumed_at = listed_at.min(self.now + 1);
            }
            self.twins.extend(twin.required.is_on().then_some(twin));
        }
        (0..self.checkpoint.entries.len()).for_each(|at| self.leave_to_twin(at));
    }

    /// Closes an open occurrence if a twin has.
    pub(super) fn leave_to_twin(&mut self, at: usize) {
        let Checkpoint { entries, on_track_at, .. } = &mut self.checkpoint;
        let entry = &mut entries[at];
        if entry.status == Status::Open
            && entry.token != LISTED
            && self.twins.iter().any(|twin| twin.has_closed(entry))
        {
            (entry.status, entry.token) = (Status::GivenUp, DISMISSED);
            *on_track_at = entry.times.at.max(*on_track_at);
        }
    }

    /// What is left of a range after the periods at its start that a twin has closed.
    pub(super) fn rest_of(&self, mut range: Owed, schedule: &Schedule) -> Option<Owed> {
        for twin in &self.twins {
            let first_open = twin.open().map(|it| it.times.at).min().unwrap_or(i64::MAX);
            for span in twin.spans.iter().filter(|span| span.schedule == schedule.text()) {
                let through = span.last.min(first_open - 1).min(range.span.last);
                if span.previous <= range.span.previous
                    && let Some([_, _, after]) =
                        schedule.latest(through).and_then(|it| range.split(&it.key))
                {
                    range = after?;
                }
            }
        }
        Some(range)
    }
}
