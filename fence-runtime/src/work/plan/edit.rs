//! What a new schedule makes due. Periods stay as they are, so these rules can move work between
//! occurrences, but neither lose nor repeat it.
//!
//! During a deploy, replicas alternate between two schedules, and each change is an edit. The row
//! remembers which is newer, because the older one may be the last to be stored.

use super::{
    calendar::Calendar,
    changes::Skip,
    rows::{ScheduleRow, Span, SpanKind, WorkRow},
};
use crate::base::model::{
    period::Times,
    schedule::{Occurrence, Schedule},
};

/// Of the shorter of two periods: the one after `former`, and the one of `new` that faces it.
fn half_period(former: Times, new: Times) -> i64 {
    let period = if new.at > former.at { new.at - new.previous } else { new.next - new.at };
    period.min(former.next - former.at) / 2
}

/// Whether both are `every`, with different lengths. The job then runs at once.
fn is_resized(former: &Schedule, schedule: &Schedule) -> bool {
    former.interval().zip(schedule.interval()).is_some_and(|(former, new)| former != new)
}

impl Calendar<'_> {
    /// Makes this the job's schedule. The replica has had it since `listed_at`.
    pub(super) fn switch_to(&mut self, schedule: &Schedule, listed_at: i64, window: usize) {
        let (row, text) = (&mut self.row, Some(schedule.text()));
        let is_restored = row.newer_schedule.as_deref() == text;
        // The edit is then as old as when another replica first made it.
        let listed_at = row.edited_at.filter(|_| is_restored).unwrap_or(listed_at).min(listed_at);
        let is_outdated =
            !is_restored && row.edited_at.is_some_and(|at| listed_at < at && at <= self.now);
        row.newer_schedule.take_if(|_| !is_outdated);
        if row.schedule.as_deref() == text {
            return;
        }
        if is_outdated {
            // Two outdated replicas would otherwise wake each other for ever.
            row.newer_schedule = row.schedule.clone().filter(|_| row.newer_schedule.is_none());
        } else {
            row.edited_at = Some(listed_at);
        }
        let former = row.parsed();
        let is_resized = former.as_ref().is_some_and(|former| is_resized(former, schedule));
        let replaced = former.and_then(|former| {
            // What is due only since `listed_at` is left to the replicas with the former schedule.
            let was_due = self.row.first_unassigned(&former)?.at <= listed_at;
            if was_due && (self.is_required() || !is_resized) {
                self.assign(&former, window);
            }
            Some(former.times(self.row.first_unassigned(&former)?.at))
        });
        self.close_span();
        (self.row.schedule, self.row.due_after) = (text.map(str::to_owned), Some(listed_at));
        if let Some(latest) = schedule.latest(self.now) {
            self.start_at_once(schedule, &latest, replaced, is_resized);
        }
        self.skip_used(schedule);
    }

    /// Makes the new schedule's latest occurrence due if it stands in for the `replaced` one, as
    /// when 03:00 is moved to 02:00 at 02:30, or if the length of `every` has changed.
    fn start_at_once(
        &mut self,
        schedule: &Schedule,
        Occurrence { key, at }: &Occurrence,
        replaced: Option<Times>,
        is_resized: bool,
    ) {
        let times = schedule.times(*at);
        if is_resized || replaced.is_some_and(|it| it.at - at <= half_period(it, times)) {
            self.row.due_after = self.row.due_after.min(Some(at - 1));
        }
        let is_known = self.snapshot.completion(key).is_some()
            || self.snapshot.work.iter().any(|row| row.work_key == *key)
            || self.spans.iter().any(|span| span.period_of(key).is_some());
        if is_resized && Some(*at) <= self.row.assigned_until && !self.row.required && !is_known {
            let row = self.row.occurrence(key, Times { previous: *at, ..times }, self.now);
            self.due.push(WorkRow { ordinal: Some(self.row.ordinal), ..row });
        }
    }

    /// Logs the occurrences that [`ScheduleRow::apply_edit_rules`] leaves out.
    fn skip_used(&mut self, schedule: &Schedule) {
        self.row.apply_edit_rules(schedule, &self.spans);
        let reached = reached(schedule, &self.spans);
        let first = schedule.after(self.now).filter(|it| Some(it.at) < reached);
        if let Some((first, next)) = first.zip(self.row.first_unassigned(schedule)) {
            let why = format!(
                "the job's former zone has already reached this local time, so the job continues \
                 with {}",
                next.key
            );
            self.skip(Skip { key: first.key, times: None, is_given_up: false, why });
        }
        let Some((covered, by)) = self.row.covered(schedule, &self.spans) else { return };
        // An older occurrence would not have become due anyway.
        let is_current = Some(covered.at) > self.row.assigned_until
            || schedule.latest(self.now).is_some_and(|it| it.at == covered.at);
        if is_current && self.row.skipped_key.as_ref() != Some(&covered.key) {
            let why = format!(
                "it is covered by {by}. If that is another job, give one of them a different \
                 `name` or lease"
            );
            let times = Some(Times { previous: covered.at, ..schedule.times(covered.at) });
            self.skip(Skip { key: covered.key, times, is_given_up: false, why });
        }
    }
}

/// When this schedule has the last local time that was used as a work key. After a move to a zone
/// further west, that is still to come.
fn reached(schedule: &Schedule, spans: &[Span]) -> Option<i64> {
    spans.iter().filter_map(|span| schedule.reaches(span.last_key.as_ref()?)).max()
}

impl ScheduleRow {
    /// Keeps a new schedule from using a work key again, or from running just after the former one.
    pub(crate) fn apply_edit_rules(&mut self, schedule: &Schedule, spans: &[Span]) {
        let covered = self.covered(schedule, spans).map(|(it, _)| it.at);
        self.due_after = self.due_after.max(reached(schedule, spans)).max(covered);
    }

    /// The occurrence within half a period of the last one of another schedule, and a description
    /// of that.
    fn covered(&self, schedule: &Schedule, spans: &[Span]) -> Option<(Occurrence, String)> {
        let is_last =
            |it: &&Span| it.kind == SpanKind::Assigned && Some(it.ends_at) == self.assigned_until;
        let last = spans.iter().find(is_last)?;
        let (text, key, end) = (last.schedule.as_ref()?, last.last_key.as_ref()?, last.ends_at);
        let former = Schedule::parse(text).unwrap_or_else(|_| schedule.clone());
        if text == schedule.text() || is_resized(&former, schedule) {
            return None;
        }
        let is_near = |it: &Occurrence| {
            (it.at - end).abs() < half_period(former.times(end), schedule.times(it.at))
                && spans.iter().all(|span| span.period_of(&it.key).is_none())
        };
        let covered =
            [schedule.after(end), schedule.latest(end)].into_iter().flatten().find(is_near)?;
        Some((covered, format!("the occurrence {key} of the job's former schedule `{text}`")))
    }
}
