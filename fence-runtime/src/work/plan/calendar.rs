//! Turns time into work. It knows nothing of names, attempts, requests or steps.
//!
//! A period starts where the last one ended, whichever schedule that was of, and never changes. So
//! periods cannot overlap. Only `starts` and an operator's `retire` leave a gap.

use std::iter::successors;

use super::{
    changes::{ScheduleChange, Skip},
    conflict::SHARED_KEY,
    retirement::Absence,
    rows::{NEW, ScheduleRow, Span, SpanKind, WorkRow, WorkState},
    snapshot::Snapshot,
};
use crate::base::{
    model::{
        delay::MAX_WAITING_PERIODS,
        period::Times,
        schedule::{Occurrence, Schedule},
        status_names::UnfinishedCause::Missed,
    },
    order::Order,
};

/// How many missed occurrences the history records one by one. Older ones share a record.
const SKIPS_LISTED: usize = 100;
/// The periods of older spans are found only in the history.
const SPANS_KEPT: usize = 50;

pub(super) const MISSED: &str = "not started before a later one was due";

impl Skip {
    /// The occurrence was not started in time.
    pub(crate) fn is_missed(&self) -> bool {
        self.why.starts_with(MISSED)
    }
}

impl ScheduleRow {
    /// Nothing before this time is owed.
    fn owed_from(&self) -> Option<i64> {
        self.starts_at.max(self.resumed_at)
    }

    /// Nothing up to this time becomes due.
    fn due_floor(&self) -> Option<i64> {
        self.due_after.max(self.owed_from().map(|from| from - 1))
    }

    /// The occurrence that gets the next period. It may be in the future.
    pub(crate) fn first_unassigned(&self, schedule: &Schedule) -> Option<Occurrence> {
        // New rules for a time zone can place the last key later than it was.
        let last = self.last_key.as_ref().and_then(|key| schedule.reaches(key));
        let floor = self.assigned_until.or(self.registered_at).max(last).max(self.due_floor());
        schedule.after(floor.unwrap_or(self.on_track_at))
    }

    /// The period of the next occurrence to get one.
    pub(super) fn next_period(&self, schedule: &Schedule, at: i64) -> Times {
        let times = schedule.times(at);
        // After an edit, the first period still reaches back to the job's registration.
        let first_start = self.registered_at.unwrap_or(at).min(times.previous);
        let start = self.assigned_until.unwrap_or(first_start);
        let after_gap = self.owed_from().filter(|from| *from > start);
        let after_gap = after_gap.and_then(|from| schedule.latest(from - 1));
        Times { previous: after_gap.map_or(start, |it| it.at.max(start)), ..times }
    }

    /// Sets the times from which the job is late.
    pub(crate) fn set_due_times(&mut self, schedule: &Schedule) {
        self.next_due_at = self.first_unassigned(schedule).map(|it| it.at);
        let on_track_at = self.on_track_at.max(self.due_floor().unwrap_or(i64::MIN));
        let second = schedule.after(on_track_at).and_then(|it| schedule.after(it.at));
        let second = second.map(|it| it.at).filter(|at| Some(*at) < self.next_due_at);
        self.overdue_at = second.map(|at| at + self.start_delay);
    }

    /// When the first occurrence that has no work row may start.
    pub(crate) fn next_start(&self) -> Option<i64> {
        Some(self.next_due_at?.saturating_add(self.start_delay))
    }

    /// The latest periods, which have no row in `fenced_job_spans` yet.
    pub(super) fn open_span(&self) -> Option<Span> {
        Some(Span {
            schedule: self.schedule.clone(),
            first_due_at: self.span_first_due_at,
            last_key: self.last_key.clone(),
            ..self.span(SpanKind::Assigned, self.span_start?, self.assigned_until?)
        })
    }
}

/// A schedule row while a plan changes it.
pub(super) struct Calendar<'a> {
    pub(super) snapshot: &'a Snapshot,
    pub(super) now: i64,
    pub(super) row: ScheduleRow,
    /// Oldest first. Without the snapshot's details, only those that this plan adds.
    pub(super) spans: Vec<Span>,
    /// The new work rows. Those that were missed are already unfinished.
    pub(super) due: Vec<WorkRow>,
    pub(super) skips: Vec<Skip>,
    pub(super) reopened: Option<(i64, i64)>,
    pub(super) absence: Option<Absence>,
    /// See [`ScheduleChange::conflicts`].
    pub(super) conflicts: Vec<WorkRow>,
}

impl<'a> Calendar<'a> {
    pub(super) fn new(snapshot: &'a Snapshot, row: ScheduleRow) -> Self {
        let spans = snapshot.details.as_ref().map(|it| it.spans.clone()).unwrap_or_default();
        let mut calendar = Self {
            snapshot,
            now: snapshot.now,
            row,
            spans,
            due: Vec::new(),
            skips: Vec::new(),
            reopened: None,
            absence: None,
            conflicts: Vec::new(),
        };
        if let Some(key) = calendar.row.last_key.clone() {
            calendar.note_success(&key);
        }
        calendar
    }

    /// Whether the periods that this plan assigns are required. They became due under the stored
    /// options, so new options can raise that, but not lower it.
    pub(super) fn is_required(&self) -> bool {
        let stored = self.snapshot.schedule.as_ref();
        self.row.required || stored.is_some_and(|it| it.required && it.schedule.is_some())
    }

    /// Returns whether the key is done.
    fn note_success(&mut self, key: &str) -> bool {
        let Some(done) = self.snapshot.completion(key) else { return false };
        self.row.succeeded_at = self.row.succeeded_at.max(Some(done.done_at));
        // `on_track_at` is compared with the ends of periods, so it leaves out the delay.
        let reached = done.done_at.saturating_sub(self.row.start_delay);
        self.row.on_track_at = self.row.on_track_at.max(reached);
        true
    }

    /// Decides where a job starts that has never had a schedule: after the lease's newest completed
    /// occurrence, as of a release without these tables, or else after `start`.
    pub(super) fn register(&mut self, schedule: &Schedule, start: i64) {
        self.row.schedule = Some(schedule.text().to_owned());
        let done = self.snapshot.completions.iter().filter_map(|it| schedule.find(&it.key));
        if let Some(newest) = done.filter(|it| it.at <= self.now).max_by_key(|it| it.at) {
            self.row.registered_at = None;
            self.extend(schedule, schedule.times(newest.at), &newest);
            self.note_success(&newest.key);
        } else {
            self.row.registered_at = Some(start.min(self.row.registered_at.unwrap_or(start)));
            self.row.on_track_at = start;
        }
    }

    /// Assigns the occurrences whose time has come. Those that wait for the delay stay open, as do
    /// the `window` before them. The rest are missed.
    pub(super) fn assign(&mut self, schedule: &Schedule, window: usize) {
        self.assign_until(schedule, window, self.now);
    }

    /// The same for the occurrences up to this time.
    pub(super) fn assign_until(&mut self, schedule: &Schedule, window: usize, until: i64) {
        while let Some(early) = self.take_early(until) {
            self.assign_series(schedule, window, early.starts_at);
            self.pass_early(schedule, early);
        }
        self.assign_series(schedule, window, until);
    }

    fn assign_series(&mut self, schedule: &Schedule, window: usize, until: i64) {
        let Some(first) = self.row.first_unassigned(schedule).filter(|it| it.at <= until) else {
            return;
        };
        let newest_first = successors(schedule.latest(until), |it| schedule.latest(it.at - 1));
        let newest_first = newest_first.take_while(|it| it.at >= first.at);
        let waiting = newest_first.clone().take_while(|it| it.at + self.row.start_delay > self.now);
        // A clock change can add waiting periods. So can a former schedule that was more frequent.
        let window = window + waiting.take(2 * MAX_WAITING_PERIODS).count();
        let mut due = Vec::from_iter(newest_first.take(window + SKIPS_LISTED + 1));
        let mut missed = Vec::new();
        if due.len() > window + SKIPS_LISTED {
            missed.extend(due.pop().map(|last| self.assign_range(schedule, &first, &last)));
        }
        while let Some(occurrence) = due.pop() {
            let is_missed = due.len() >= window;
            let Some(row) = self.assign_one(schedule, &occurrence, !is_missed) else { continue };
            if !is_missed {
                self.due.push(row);
                continue;
            }
            self.skip(Skip::of(&row, MISSED));
            if !missed.last_mut().is_some_and(|range| range.absorb(&row)) {
                missed.push(row);
            }
        }
        self.miss(missed);
    }

    /// Returns the occurrence's row, unless its key is done.
    pub(super) fn assign_one(
        &mut self,
        schedule: &Schedule,
        occurrence @ Occurrence { key, at }: &Occurrence,
        warns_if_done: bool,
    ) -> Option<WorkRow> {
        let done = self.snapshot.completion(key).filter(|_| schedule.interval().is_none());
        if done.is_some_and(|it| it.done_at < *at) {
            // Another time zone has used the key earlier, so the next occurrence takes this time.
            self.row.due_after = self.row.due_after.max(Some(*at));
            // If that was another job, it would take every key, and this job would never run.
            let empty = Times { previous: *at, ..schedule.times(*at) };
            self.claim(&self.row.occurrence(key, empty, self.now));
            return None;
        }
        let row = self.extend(schedule, self.row.next_period(schedule, *at), occurrence);
        self.claim(&row);
        if done.is_some() && warns_if_done {
            self.skip(Skip::of(&row, SHARED_KEY));
        }
        (!self.note_success(key)).then_some(row)
    }

    /// Lists a required occurrence if another job turns out to have its key.
    fn claim(&mut self, occurrence: &WorkRow) {
        if self.is_required() && self.snapshot.has_other_jobs {
            self.conflicts.push(occurrence.clone().into_conflict());
        }
    }

    /// Assigns any number of occurrences in bounded time.
    fn assign_range(
        &mut self,
        schedule: &Schedule,
        first: &Occurrence,
        last: &Occurrence,
    ) -> WorkRow {
        let why = format!("{MISSED}, nor was any up to {}", last.key);
        self.skip(Skip { key: first.key.clone(), times: None, is_given_up: false, why });
        let row = self.extend(schedule, self.row.next_period(schedule, first.at), first);
        self.claim(&row);
        (self.row.assigned_until, self.row.last_key) = (Some(last.at), Some(last.key.clone()));
        WorkRow {
            period_end: Some(last.at),
            next_due_at: Some(schedule.times(last.at).next),
            last_key: Some(last.key.clone()),
            units: schedule.count(first.at, last.at),
            ordinal: None,
            ..row
        }
    }

    /// Lists these rows if the job is required, without the occurrences that are done.
    fn miss(&mut self, rows: Vec<WorkRow>) {
        let snapshot = self.snapshot;
        let done = || snapshot.completions.iter();
        let rows = Vec::from_iter(rows.into_iter().flat_map(|row| {
            let mut parts = Vec::from_iter(done().filter_map(|it| row.with_key(&it.key)));
            parts.order_by_key(|it| it.period_end);
            parts.iter().for_each(|part| self.claim(part));
            row.without(&parts)
        }));
        let last_series = rows.chunk_by(|a, b| a.period_end == b.period_start).next_back();
        let ends = |rows: &[WorkRow]| rows.first()?.period_start.zip(rows.last()?.period_end);
        let Some((starts_at, ends_at)) = last_series.and_then(ends) else { return };
        self.note_missed(starts_at, ends_at);
        if self.is_required() {
            // The list shows these, and the job must be healthy once they are resolved.
            self.row.on_track_at = self.row.on_track_at.max(ends_at);
            let (state, cause) = (WorkState::Unfinished, Some(Missed));
            self.due.extend(rows.into_iter().map(|it| WorkRow { state, cause, ..it }));
        }
    }

    /// Gives an occurrence its period, and returns its row.
    pub(super) fn extend(&mut self, schedule: &Schedule, times: Times, it: &Occurrence) -> WorkRow {
        let follows = self.row.assigned_until == Some(times.previous);
        let previous_key = self.row.last_key.clone().filter(|_| follows);
        let is_regular = follows && times.previous == schedule.times(times.at).previous;
        if !is_regular || self.row.span_start.is_none() {
            self.close_span();
            if let Some(end) = self.row.assigned_until.filter(|end| *end < times.previous) {
                self.spans.push(self.row.span(SpanKind::Gap, end, times.previous));
            }
            self.row.span_start = Some(times.previous);
            self.row.span_first_due_at = Some(times.at);
        }
        (self.row.assigned_until, self.row.last_key) = (Some(times.at), Some(it.key.clone()));
        self.row.ordinal += 1;
        let (ordinal, required) = (Some(self.row.ordinal), self.is_required());
        WorkRow { previous_key, ordinal, required, ..self.row.occurrence(&it.key, times, self.now) }
    }

    /// Moves the latest periods from the schedule row to a span.
    pub(super) fn close_span(&mut self) {
        let Some(span) = self.row.open_span() else { return };
        (self.row.span_start, self.row.span_first_due_at) = (None, None);
        // During a deploy, an edit is often undone before it has assigned anything.
        let first = self.row.parsed().zip(span.first_due_at).map(|(it, at)| it.times(at));
        let is_regular = first.is_some_and(|times| times.previous == span.starts_at);
        let mut assigned = self.spans.iter_mut().filter(|it| it.kind == SpanKind::Assigned);
        match assigned.rfind(|it| (it.ends_at, &it.schedule) == (span.starts_at, &span.schedule)) {
            Some(last) if is_regular => {
                (last.ends_at, last.last_key) = (span.ends_at, span.last_key)
            }
            _ => self.spans.push(span),
        }
    }

    pub(super) fn skip(&mut self, skip: Skip) {
        if !skip.is_given_up && !self.precedes_latest_skip(&skip) {
            self.row.skipped_key = Some(skip.key.clone());
        }
        self.skips.push(skip);
    }

    /// A missed occurrence that already has a work row is found after the later ones without a row.
    fn precedes_latest_skip(&self, skip: &Skip) -> bool {
        let is_older = skip.why == MISSED && Some(&skip.key) != self.row.last_key.as_ref();
        let (true, Some(times), Some(key)) = (is_older, skip.times, &self.row.skipped_key) else {
            return false;
        };
        let latest = self.row.parsed().and_then(|schedule| schedule.find(key));
        // After the clock was set back, the stored key can be in the future.
        latest.is_some_and(|it| times.at < it.at && it.at <= self.now)
    }

    pub(super) fn into_change(mut self) -> ScheduleChange {
        let is_past = |it: &Span| matches!(it.kind, SpanKind::Assigned | SpanKind::Gap);
        let excess = self.spans.iter().filter(|it| is_past(it)).count().saturating_sub(SPANS_KEPT);
        if excess > 0 {
            // One span without a schedule stands for the oldest ones.
            self.spans.order_by_key(|it| it.ends_at);
            let old = Vec::from_iter(self.spans.extract_if(.., |it| is_past(it)).take(excess + 1));
            let (starts_at, ends_at) = (old[0].starts_at, old[excess].ends_at);
            self.spans.push(self.row.span(SpanKind::Assigned, starts_at, ends_at));
        }
        let stored = self.snapshot.details.as_ref().map_or(&[][..], |it| &it.spans);
        let without = |all: &[Span], others: &[Span]| {
            Vec::from_iter(all.iter().filter(|it| !others.contains(it)).cloned())
        };
        ScheduleChange {
            read: self.snapshot.schedule.clone().filter(|_| self.row.version != NEW),
            removed_spans: without(stored, &self.spans),
            added_spans: without(&self.spans, stored),
            row: self.row,
            reopened: self.reopened,
            absence: self.absence,
            conflicts: self.conflicts,
        }
    }
}
