//! Gives each occurrence its period when it becomes due.
//!
//! A period starts where the last one ended, whichever schedule that was of, and never changes. So
//! periods cannot overlap. Only `starts` and an operator's `retire` leave a gap.

use std::iter::successors;

use super::{
    Skip,
    checkpoint::{Checkpoint, Entry, Span, Status},
    draft::Draft,
    unfinished::Owed,
};
use crate::model::{
    period::Times,
    schedule::{Occurrence, Schedule},
    status_names::UnfinishedCause::Missed,
};

/// How many missed occurrences the history records one by one. Older ones share a record.
const SKIPS_LISTED: usize = 100;
/// The periods of older schedules are found only in the history.
const SPANS_KEPT: usize = 50;
/// How many spans can have a key that the current schedule has yet to reach.
const RECENT_SPANS: usize = 8;

pub(super) const MISSED: &str = "not started before a later one was due";
pub(super) const SHARED_KEY: &str = "another job on this lease has completed the same key. Unless \
                                     the job was renamed, give it a lease of its own";

impl Checkpoint {
    /// The end of the last period.
    pub(super) fn frontier(&self) -> Option<i64> {
        self.spans.last().map(|span| span.last)
    }

    /// The occurrence at the frontier.
    pub(super) fn latest(&self) -> Option<&Entry> {
        self.entry(&self.spans.last()?.last_key)
    }

    /// Nothing up to this time becomes due.
    pub(super) fn due_after(&self) -> i64 {
        self.edited_at.max(self.starts.max(self.resumed_at) - 1)
    }

    /// When this schedule has the last local time that was used as a key. After a move to a zone
    /// further west, that is still to come.
    pub(super) fn reached(&self, schedule: &Schedule) -> Option<i64> {
        let recent = self.spans.iter().rev().take(RECENT_SPANS);
        recent.filter_map(|span| schedule.reaches(&span.last_key)).max()
    }

    /// The occurrence that gets the next period. It may be in the future.
    pub(super) fn first_unassigned(&self, schedule: &Schedule) -> Option<Occurrence> {
        let floor = self.reached(schedule).max(self.frontier());
        let floor = floor.map_or(self.settled_at, |at| at.max(self.settled_at));
        let first = schedule.after(floor.max(self.due_after()))?;
        if self.covering(schedule, first.at).is_some() {
            schedule.after(first.at)
        } else {
            Some(first)
        }
    }

    /// The period of the next occurrence to get one.
    pub(super) fn next_period(&self, schedule: &Schedule, at: i64) -> Times {
        let (times, starts) = (schedule.times(at), self.starts.max(self.resumed_at));
        // After an edit, the first period still reaches back to the job's registration.
        let frontier = self.frontier().unwrap_or(times.previous.min(self.settled_at));
        let before_start = (starts > frontier).then(|| schedule.latest(starts - 1)).flatten();
        Times { previous: before_start.map_or(frontier, |it| it.at.max(frontier)), ..times }
    }

    /// Moves the frontier.
    pub(super) fn extend(&mut self, span: Span, follows_calendar: bool) {
        match self.spans.last_mut() {
            Some(last)
                if follows_calendar
                    && (last.last, &last.schedule) == (span.previous, &span.schedule) =>
            {
                (last.last, last.last_key) = (span.last, span.last_key);
            }
            _ => self.spans.push(span),
        }
        if self.spans.len() > SPANS_KEPT {
            let oldest = self.spans.remove(0);
            (self.spans[0].previous, self.spans[0].schedule) = (oldest.previous, String::new());
        }
    }

    /// Builds the spans of a checkpoint that release 549b891 wrote. In that release, a later
    /// occurrence could take over the period of an open one.
    pub(super) fn adopt(&mut self, schedule: Option<&Schedule>, now: i64) {
        self.adopt_early(schedule, now);
        let known = self.entries.clone();
        for entry in self.entries.iter_mut().filter(|entry| entry.status == Status::Open) {
            let Times { previous, at, .. } = entry.times;
            let took_over = |other: &Entry| {
                let overlaps = other.times.previous.max(previous) < other.times.at.min(at);
                overlaps && (other.status != Status::Open || other.times.at > at)
            };
            if known.iter().any(took_over) {
                (entry.status, entry.times.previous) = (Status::Moved, at);
            }
        }
        for entry in self.entries.clone().iter().filter(|entry| !entry.times.is_empty()) {
            if self.frontier() != Some(entry.times.previous) {
                self.spans.clear();
            }
            let calendar = Schedule::parse(&entry.schedule).map(|it| it.times(entry.times.at));
            self.extend(entry.span(), calendar.is_ok_and(|it| it == entry.times));
        }
        self.on_track_at = self.on_track_at.max(self.settled_at);
    }
}

impl Entry {
    pub(super) fn new(schedule: &Schedule, key: &str, times: Times) -> Self {
        let (key, schedule) = (key.to_owned(), schedule.text().to_owned());
        Self {
            status: Status::Open,
            key,
            schedule,
            times,
            attempts: 0,
            time: 0,
            token: 0,
            error: None,
            has_steps: false,
        }
    }

    pub(super) fn span(&self) -> Span {
        let Times { previous, at, .. } = self.times;
        let (last_key, schedule) = (self.key.clone(), self.schedule.clone());
        Span { previous, first: at, last: at, last_key, schedule }
    }
}

impl Draft<'_> {
    /// Assigns the occurrences that are due. The latest `window` stay open; the rest are missed.
    pub(super) fn assign(&mut self, schedule: &Schedule, window: usize) {
        while let Some(early) = self.checkpoint.early_at(self.now) {
            self.assign_until(schedule, window, early.0 - 1);
            self.pass_early(schedule, early);
        }
        self.assign_until(schedule, window, self.now);
    }

    fn assign_until(&mut self, schedule: &Schedule, window: usize, until: i64) {
        let first = self.checkpoint.first_unassigned(schedule).filter(|it| it.at <= until);
        let Some(first) = first else { return };
        let mut due: Vec<Occurrence> =
            successors(schedule.latest(until), |it| schedule.latest(it.at - 1))
                .take_while(|it| it.at >= first.at)
                .take(window + SKIPS_LISTED + 1)
                .collect();
        let mut gap = None;
        if due.len() > window + SKIPS_LISTED {
            gap = due.pop().map(|last| self.miss_range(schedule, first, last));
        }
        while let Some(Occurrence { key, at }) = due.pop() {
            let times = self.checkpoint.next_period(schedule, at);
            let open = self.add(schedule, Entry::new(schedule, &key, times), due.len() < window);
            match open {
                Some(entry) if due.len() >= window => {
                    gap.get_or_insert(times.previous);
                    self.pass_over(entry, Missed, MISSED);
                }
                None if due.len() >= window => gap = None,
                _ => gap.take().into_iter().for_each(|after| self.checkpoint.add_gap(after, at)),
            }
        }
    }

    /// Assigns one occurrence. Returns the index of its entry, unless it is already closed.
    pub(super) fn add(
        &mut self,
        schedule: &Schedule,
        mut entry: Entry,
        warns: bool,
    ) -> Option<usize> {
        let (completion, is_cron) =
            (self.snapshot.completion(&entry.key), schedule.interval().is_none());
        if is_cron && completion.is_some_and(|it| it.done_at < entry.times.at) {
            // The key was used for an earlier time, so the next occurrence takes this period.
            (entry.status, entry.times.previous) = (Status::Moved, entry.times.at);
            self.checkpoint.edited_at = self.checkpoint.edited_at.max(entry.times.at);
        } else if is_cron && warns && completion.is_some() {
            self.skip(&entry, 0, SHARED_KEY);
        }
        if !entry.times.is_empty() {
            let (calendar, frontier) = (schedule.times(entry.times.at), self.checkpoint.frontier());
            let passed = frontier.filter(|frontier| *frontier < calendar.previous);
            self.checkpoint.early.extend(passed.map(|after| (after + 1, calendar.previous)));
            self.checkpoint.extend(entry.span(), entry.times == calendar);
        }
        let (status, at) = (entry.status, self.checkpoint.insert(entry));
        if let (Some(completion), Status::Open) = (completion, status) {
            self.complete(at, completion);
        }
        self.leave_to_twin(at);
        (self.checkpoint.entries[at].status == Status::Open).then_some(at)
    }

    /// Passes over any number of occurrences in bounded time. Returns the start of their periods.
    fn miss_range(&mut self, schedule: &Schedule, first: Occurrence, last: Occurrence) -> i64 {
        let times = self.checkpoint.next_period(schedule, first.at);
        let why = format!("{MISSED}, nor was any up to {}", last.key);
        self.update.skips.push(Skip { key: first.key.clone(), times: None, attempts: 0, why });
        let mut range = Owed::of(&Entry::new(schedule, &first.key, times), Missed);
        (range.span.last, range.span.last_key) = (last.at, last.key);
        self.checkpoint.extend(range.span.clone(), times == schedule.times(first.at));
        if self.checkpoint.required.is_on() {
            (range.count, range.next) =
                (schedule.count(first.at, last.at), schedule.times(last.at).next);
            // A release without this state, or the job under another name, may have done some.
            let done = self.snapshot.completions.iter().filter_map(|it| schedule.find(&it.key));
            let mut done: Vec<Occurrence> = done.collect();
            done.sort_by_key(|it| it.at);
            let mut rest = self.rest_of(range, schedule);
            for occurrence in done {
                if let Some(range) = rest.take_if(|it| it.period_of(&occurrence.key).is_some()) {
                    self.update.listed.extend(range.between(0, occurrence.at - 1));
                    rest = range.after(occurrence.at);
                }
            }
            self.update.listed.extend(rest);
        }
        times.previous
    }
}
