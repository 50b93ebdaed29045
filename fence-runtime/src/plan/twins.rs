//! Two jobs with one lease and one schedule share their keys. So they are taken for one job that
//! was renamed, and neither takes on a period that the other has listed or dismissed. That still
//! holds for the periods of that schedule after either has been given another.
//!
//! A period that one still tries is never left to it: each could then rely on the other.

use super::{
    INVALID,
    checkpoint::{Checkpoint, DISMISSED, Entry, LISTED, Status},
    draft::Draft,
    unfinished::Owed,
};
use crate::model::schedule::Schedule;

/// Another job of the lease.
pub(super) struct Twin {
    checkpoint: Checkpoint,
    /// Its last valid one.
    schedule: String,
    is_retired: bool,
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
    fn other_jobs(&self) -> impl Iterator<Item = Twin> {
        self.snapshot.others.iter().filter_map(|(_, other)| {
            let checkpoint = Checkpoint::parse(other.checkpoint.as_ref()?)?;
            let valid = other.schedule.as_ref().filter(|it| !it.starts_with(INVALID));
            let schedule = valid.or(checkpoint.former.as_ref())?.clone();
            Some(Twin { checkpoint, schedule, is_retired: other.next_at.is_none() })
        })
    }

    pub(super) fn meet_twins(&mut self) {
        let lists = |it: &Twin| it.checkpoint.required.is_on() || it.checkpoint.uses_steps;
        self.twins = self.other_jobs().filter(lists).collect();
        (0..self.checkpoint.entries.len()).for_each(|at| self.leave_to_twin(at));
    }

    /// For a required new name without a completion record to continue from: takes over the periods
    /// of a required twin, and tries those that are open. Returns whether there was such a twin.
    pub(super) fn continue_twin(&mut self, schedule: &Schedule) -> bool {
        let twins = self.twins.iter().filter(|twin| {
            let last = twin.checkpoint.spans.last().filter(|span| span.last <= self.now);
            let has_schedule = !twin.is_retired && twin.schedule == schedule.text();
            self.checkpoint.required.is_on()
                && twin.checkpoint.required.is_on()
                && last.is_some_and(|span| has_schedule || span.schedule == schedule.text())
        });
        let Some(twin) = twins.map(|it| &it.checkpoint).max_by_key(|it| it.frontier()).cloned()
        else {
            return false;
        };
        let own = &mut self.checkpoint;
        (own.spans, own.gaps, own.early) = (twin.spans, twin.gaps, twin.early);
        (own.settled_at, own.settled_key) = (twin.settled_at, twin.settled_key);
        (own.edited_at, own.on_track_at) = (twin.edited_at, twin.on_track_at);
        own.resumed_at = twin.resumed_at;
        let frontier = own.frontier();
        for (at, entry) in twin.entries.into_iter().enumerate() {
            let (status, completion) = (entry.status, self.snapshot.completion(&entry.key));
            let (time, token) = match status {
                Status::Open => (0, 0),
                Status::GivenUp => (0, DISMISSED),
                Status::Done | Status::Moved => (entry.time, entry.token),
            };
            let mut entry = Entry { time, token, has_steps: false, ..entry };
            // Earlier periods keep their attempts, because they may be listed without another.
            if status != Status::Open || Some(entry.times.at) == frontier {
                (entry.attempts, entry.error) = (0, None);
            }
            self.checkpoint.entries.push(entry);
            if let Some(completion) = completion.filter(|_| status != Status::Moved) {
                self.complete(at, completion);
            }
            self.leave_to_twin(at);
        }
        true
    }

    /// For a new job: keeps the gap from an operator's `retire`, if nothing has been done since.
    /// Under `run`, retiring the old name usually precedes the first run, and leaves no gap.
    pub(super) fn inherit_gap(&mut self, schedule: &Schedule, listed_at: Option<i64>) {
        let twins = self.other_jobs().filter(|it| it.schedule == schedule.text());
        let twins = Vec::from_iter(twins.map(|it| (it.checkpoint, it.is_retired)));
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
