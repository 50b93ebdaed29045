//! Resumes a schedule after the database's clock was ahead and has been corrected.
//!
//! A jump ahead looks like downtime, and assigns occurrences that are still to come. They are
//! reopened only inside a time in which nothing ran, so a clock that is behind repeats no work.

use super::{
    calendar::Calendar,
    rows::{Span, SpanKind},
};
use crate::base::{
    model::{period::Times, schedule::Schedule},
    order::Order,
};

/// How many `missed` spans are kept: the newest and the longest older ones.
const MISSED_KEPT: usize = 4;

impl Calendar<'_> {
    pub(super) fn note_missed(&mut self, starts_at: i64, ends_at: i64) {
        let mut missed =
            Vec::from_iter(self.spans.extract_if(.., |it| it.kind == SpanKind::Missed));
        missed.order_by_key(|it| it.starts_at - it.ends_at);
        missed.truncate(MISSED_KEPT - 1);
        self.spans.extend(missed);
        self.spans.push(self.row.span(SpanKind::Missed, starts_at, ends_at));
    }

    /// Goes back to the start of the missed time that the clock is in, if that has an occurrence to
    /// come. Before the job's registration, it registers the job again after `start`.
    pub(super) fn rewind(&mut self, schedule: &Schedule, start: i64) {
        let (now, Some(next)) = (self.now, schedule.after(self.now)) else { return };
        let missed = self.spans.iter().filter(|it| it.kind == SpanKind::Missed);
        let missed = missed.map(|it| (Some(it.starts_at), it.ends_at));
        let mut idle = missed.chain(self.row.registered_at.map(|at| (None, at)));
        let Some((from, to)) = idle.find(|(from, to)| *from <= Some(now) && next.at <= *to) else {
            return;
        };
        self.close_span();
        let assigned = self.spans.iter().filter(|it| it.kind == SpanKind::Assigned);
        let ran_from = from.map(|_| to).or(assigned.map(|it| it.starts_at).min());
        let early = ran_from.zip(self.row.assigned_until).filter(|(from, to)| from < to);
        self.spans.retain_mut(|span| match (span.kind, from) {
            (SpanKind::Early, _) => true,
            (SpanKind::Assigned, Some(from)) if span.starts_at < from && from < span.ends_at => {
                let schedule = span.schedule.as_ref().and_then(|it| Schedule::parse(it).ok());
                span.last_key = schedule.and_then(|it| it.latest(from)).map(|it| it.key);
                span.ends_at = from;
                true
            }
            _ => Some(span.ends_at) <= from,
        });
        self.spans.extend(early.map(|(from, to)| self.row.span(SpanKind::Early, from, to)));
        self.set_early_from();
        let row = &mut self.row;
        (row.assigned_until, row.last_key, row.on_track_at) = (from, None, now);
        (row.due_after, row.resumed_at) =
            (row.due_after.min(Some(now)), row.resumed_at.min(Some(now)));
        if from.is_none() {
            (row.registered_at, row.on_track_at) = (Some(start), start);
        }
        self.reopened = Some((from.unwrap_or(i64::MIN + 1), to));
    }

    fn set_early_from(&mut self) {
        let early = self.spans.iter().filter(|it| it.kind == SpanKind::Early);
        self.row.early_from = early.map(|it| it.starts_at).min();
    }

    /// Removes the first `early` span, if it starts before this time.
    pub(super) fn take_early(&mut self, until: i64) -> Option<Span> {
        let from = self.row.early_from.filter(|from| *from < until)?;
        let at =
            self.spans.iter().position(|it| (it.kind, it.starts_at) == (SpanKind::Early, from));
        let span = self.spans.remove(at?);
        self.set_early_from();
        Some(span)
    }

    /// Moves past the periods that were assigned early.
    pub(super) fn pass_early(&mut self, schedule: &Schedule, early: Span) {
        let Span { starts_at, ends_at, .. } = early;
        if self.row.assigned_until >= Some(ends_at) {
            return;
        }
        // After an edit, no occurrence may end where they start.
        if let Some(previous) = self.row.assigned_until.filter(|end| *end < starts_at)
            && let Some(next) = self.row.first_unassigned(schedule)
        {
            let row =
                self.extend(schedule, Times { previous, at: starts_at, next: next.at }, &next);
            self.due.push(row);
        }
        self.close_span();
        self.spans.push(Span { kind: SpanKind::Assigned, ..early });
        (self.row.assigned_until, self.row.last_key) = (Some(ends_at), None);
        self.row.on_track_at = self.row.on_track_at.max(ends_at);
    }
}
