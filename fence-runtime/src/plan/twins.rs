//! Two jobs with one lease and one schedule share their keys. So they are taken for one job that
//! was renamed, and neither takes on a period that the other has listed or dismissed. That still
//! holds for the periods of that schedule after either has been given another.
//!
//! A period that one still tries is never left to it: each could then rely on the other.

use super::{
    INVALID,
    checkpoint::{Checkpoint, DISMISSED, Entry, LISTED, Status},
    draft::Draft,
    snapshot::State,
    unfinished::Owed,
};
use crate::model::schedule::Schedule;

impl Checkpoint {
    fn has_closed(&self, Entry { key, schedule, times, .. }: &Entry) -> bool {
        if !self.required.is_on() {
            // It lists only periods with steps.
            let is_closed =
                |it: &Entry| it.status != Status::Open && matches!(it.token, LISTED | DISMISSED);
            return self.entry(key).filter(|it| it.schedule == *schedule).is_some_and(is_closed);
        }
        let spans = self.spans.iter().filter(|span| span.schedule == *schedule);
        self.entry(key).is_none_or(|entry| entry.status != Status::Open)
            && spans.filter_map(|it| it.period_of(key)).any(|it| it.previous <= times.previous)
    }
}

impl Draft<'_> {
    /// The lease's other jobs with this schedule, if they were read, and whether each is retired.
    fn find_twins(&self, schedule: &Schedule) -> Vec<(Checkpoint, bool)> {
        let twin = |(_, other): &(_, State)| {
            let twin = Checkpoint::parse(other.checkpoint.as_ref()?)?;
            let valid = other.schedule.as_ref().filter(|it| !it.starts_with(INVALID));
            (valid.or(twin.former.as_ref())? == schedule.text())
                .then_some((twin, other.next_at.is_none()))
        };
        self.snapshot.others.iter().filter_map(twin).collect()
    }

    /// Keeps the other jobs whatever their schedules are now: each period names its own.
    pub(super) fn meet_twins(&mut self) {
        let others = self.snapshot.others.iter();
        let twins = others.filter_map(|(_, other)| Checkpoint::parse(other.checkpoint.as_ref()?));
        self.twins = twins.filter(|twin| twin.required.is_on() || twin.uses_steps).collect();
        (0..self.checkpoint.entries.len()).for_each(|at| self.leave_to_twin(at));
    }

    /// For a new job: keeps the gap from an operator's `retire`, if nothing has been done since.
    /// Under `run`, retiring the old name usually precedes the first run, and leaves no gap.
    pub(super) fn inherit_gap(&mut self, schedule: &Schedule, listed_at: Option<i64>) {
        let twins = self.find_twins(schedule);
        let is_away = twins.iter().all(|(it, is_retired)| *is_retired && it.retired_at.is_some());
        let gaps = twins.into_iter().filter_map(|(twin, _)| match is_away {
            true => Some((twin.retired_at?, listed_at?.min(self.now + 1), twin)),
            false => Some((twin.resumed_at, twin.resumed_at, twin)),
        });
        let done_at = self.snapshot.completions.iter().map(|it| it.done_at).fold(0, i64::max);
        if let Some((_, end, twin)) = gaps.filter(|it| it.0 > done_at).max_by_key(|it| it.0) {
            // With these spans, it can rerun what the old name has listed.
            let spans = Vec::from_iter(twin.spans.into_iter().filter(|span| span.last < end));
            let settled_at = spans.last().map_or(end - 1, |span| span.last);
            let checkpoint = &mut self.checkpoint;
            (checkpoint.spans, checkpoint.gaps) = (spans, twin.gaps);
            (checkpoint.settled_at, checkpoint.resumed_at) = (settled_at, end);
        }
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

    /// What is left of a range after the periods at its start that a twin has closed.
    pub(super) fn rest_of(&self, mut range: Owed, schedule: &Schedule) -> Option<Owed> {
        for twin in self.twins.iter().filter(|twin| twin.required.is_on()) {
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
