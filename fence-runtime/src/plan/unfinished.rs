//! Required occurrences that were passed over. Each row lists one, or a range that was missed.

use super::{
    checkpoint::{Entry, Span, number},
    snapshot::Unit,
};
use crate::model::{period::Times, schedule::Schedule, status_names::UnfinishedCause};

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Owed {
    /// Of the first occurrence.
    pub(crate) key: String,
    pub(crate) span: Span,
    /// The occurrence after the last.
    pub(crate) next: i64,
    pub(crate) count: i64,
    pub(crate) cause: UnfinishedCause,
    pub(crate) attempts: i64,
    pub(crate) error: Option<String>,
}

impl Owed {
    pub(super) fn of(entry: &Entry, cause: UnfinishedCause) -> Self {
        let Entry { key, times, attempts, error, .. } = entry.clone();
        Self { key, span: entry.span(), next: times.next, count: 1, cause, attempts, error }
    }

    pub(crate) fn unit(&self) -> Unit {
        let key = self.key.clone();
        if self.count > 1 { Unit::Range(key) } else { Unit::Unfinished(key) }
    }

    /// The row's `checkpoint`, which has what no other column has.
    pub(crate) fn checkpoint(&self) -> String {
        format!("{} {} {} {}", self.cause, self.span.previous, self.span.first, self.next)
    }

    /// The cause, and the times of the first occurrence with `next` after the last.
    pub(crate) fn read_checkpoint(text: &str) -> Option<(UnfinishedCause, Times)> {
        let mut fields = text.split(' ');
        // A later release may know more causes.
        let cause = fields.next()?.parse().unwrap_or(UnfinishedCause::GivenUp);
        let mut time = || number(fields.next()?);
        Some((cause, Times { previous: time()?, at: time()?, next: time()? }))
    }

    /// Adds the occurrence that follows a range, if it was missed too.
    pub(super) fn absorb(&mut self, next: &Self) -> bool {
        let follows = self.count > 1
            && (self.span.last, self.next) == (next.span.previous, next.span.first)
            && (self.cause, &self.span.schedule) == (next.cause, &next.span.schedule);
        if follows {
            (self.span.last, self.span.last_key) = (next.span.last, next.key.clone());
            (self.next, self.count) = (next.next, self.count + 1);
        }
        follows
    }

    pub(crate) fn period_of(&self, key: &str) -> Option<Times> {
        let Span { previous, first, .. } = self.span;
        match self.count {
            1 => (self.key == key).then_some(Times { previous, at: first, next: self.next }),
            _ => self.span.period_of(key),
        }
    }

    /// The parts before an occurrence, itself, and after it. `None` if it is not in this row.
    pub(super) fn split(&self, key: &str) -> Option<[Option<Self>; 3]> {
        let Times { previous, at, next } = self.period_of(key)?;
        if self.count == 1 {
            return Some([None, Some(self.clone()), None]);
        }
        let schedule = Schedule::parse(&self.span.schedule).ok()?;
        let part = |previous: i64, first: i64, last: i64, count: i64| {
            let (key, last_key) = (schedule.latest(first)?.key, schedule.latest(last)?.key);
            let span = Span { previous, first, last, last_key, ..self.span.clone() };
            let part = Self { key, span, next: schedule.times(last).next, count, ..self.clone() };
            (first <= last).then_some(part)
        };
        let before = schedule.count(self.span.first, at) - 1;
        Some([
            part(self.span.previous, self.span.first, previous, before),
            part(previous, at, at, 1),
            part(at, next, self.span.last, (self.count - before - 1).max(1)),
        ])
    }
}
