//! Required occurrences that were passed over. Each row lists one, or a range that was missed.

use std::iter::successors;

use super::{
    checkpoint::{Entry, Span, number},
    snapshot::Unit,
};
use crate::model::{period::Times, schedule::Schedule, status_names::UnfinishedCause};

/// The length of the date in a key. Within a day, a repeated hour can put keys out of order.
const DATE: usize = "2027-03-02".len();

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

    /// Each occurrence with its key. Empty for a range whose schedule this build cannot read.
    pub(crate) fn occurrences(&self) -> impl Iterator<Item = (String, Times)> + Send + use<> {
        let (Span { previous, first, last, .. }, schedule) = (self.span.clone(), self.schedule());
        let start = match &schedule {
            Some(schedule) => Some(schedule.times(first).next),
            None => (self.count == 1).then_some(self.next),
        };
        let start = start.map(|next| (self.key.clone(), Times { previous, at: first, next }));
        successors(start, move |(_, before)| {
            let schedule = schedule.as_ref()?;
            let it = schedule.after(before.at).filter(|it| it.at <= last)?;
            Some((it.key, schedule.times(it.at)))
        })
    }

    /// `None` for a single occurrence, which needs none.
    fn schedule(&self) -> Option<Schedule> {
        Schedule::parse(&self.span.schedule).ok().filter(|_| self.count > 1)
    }

    /// The occurrences that are due between two times, both included.
    pub(super) fn between(&self, from: i64, to: i64) -> Option<Self> {
        if from <= self.span.first && self.span.last <= to {
            return Some(self.clone());
        }
        let schedule = self.schedule()?;
        let first = schedule.after(from.max(self.span.first) - 1)?;
        let last = schedule.latest(to.min(self.span.last)).filter(|it| it.at >= first.at)?;
        let previous = match first.at == self.span.first {
            true => self.span.previous,
            false => schedule.times(first.at).previous,
        };
        let (next, count) = (schedule.times(last.at).next, schedule.count(first.at, last.at));
        let span = Span {
            previous,
            first: first.at,
            last: last.at,
            last_key: last.key,
            ..self.span.clone()
        };
        Some(Self { key: first.key, span, next, count, ..self.clone() })
    }

    pub(crate) fn with_key(&self, key: &str) -> Option<Self> {
        self.period_of(key).and_then(|it| self.between(it.at, it.at))
    }

    /// The occurrence whose period has this time. A period includes its start.
    pub(crate) fn containing(&self, time: i64) -> Option<Self> {
        let due = self.schedule().and_then(|it| it.after(time)).map_or(0, |it| it.at);
        let due = due.max(self.span.first);
        self.between(due, due).filter(|it| (it.span.previous..due).contains(&time))
    }

    /// The parts whose keys begin with this text, in order.
    pub(crate) fn with_prefix(&self, prefix: &str) -> Vec<Self> {
        let Some(schedule) = self.schedule() else {
            let matches = self.key.starts_with(prefix) && self.span.last_key.starts_with(prefix);
            return Vec::from_iter(matches.then(|| self.clone()));
        };
        let date = prefix.get(..DATE).unwrap_or(prefix);
        // The first moment at which the latest key passes the test.
        let bisect = |test: &dyn Fn(&str) -> bool| {
            let (mut low, mut high) = (self.span.first - 1, self.span.last + 1);
            while high - low > 1 {
                let middle = low.midpoint(high);
                match schedule.latest(middle).is_some_and(|it| test(&it.key)) {
                    true => high = middle,
                    false => low = middle,
                }
            }
            high
        };
        let end = bisect(&|key| key > date && !key.starts_with(date));
        let Some(days) = self.between(bisect(&|key| key >= date), end - 1) else {
            return Vec::new();
        };
        if date == prefix {
            return vec![days];
        }
        let mut runs: Vec<(i64, i64)> = Vec::new();
        for (_, times) in days.occurrences().filter(|it| it.0.starts_with(prefix)) {
            match runs.last_mut() {
                Some((_, last)) if *last == times.previous => *last = times.at,
                _ => runs.push((times.at, times.at)),
            }
        }
        runs.into_iter().filter_map(|(first, last)| self.between(first, last)).collect()
    }

    pub(super) fn after(&self, time: i64) -> Option<Self> {
        self.between(time + 1, self.span.last)
    }

    /// What is left without these parts, which are in order.
    pub(super) fn without(&self, parts: &[Self]) -> Vec<Self> {
        let starts = [self.span.first].into_iter().chain(parts.iter().map(|it| it.span.last + 1));
        let ends = parts.iter().map(|it| it.span.first - 1).chain([self.span.last]);
        starts.zip(ends).filter_map(|(from, to)| self.between(from, to)).collect()
    }
}

#[cfg(all(test, feature = "cron"))]
mod tests {
    use super::*;

    /// Every 20 minutes, over the three days around the end of summer time.
    fn range() -> Owed {
        let schedule = Schedule::parse("*/20 * * * * Europe/Berlin").unwrap();
        let [first, last] =
            ["2027-10-30T01:00:00", "2027-11-01T03:00:00"].map(|key| schedule.find(key).unwrap());
        let (count, next) = (schedule.count(first.at, last.at), schedule.times(last.at).next);
        let (previous, schedule) = (first.at - 5, schedule.text().to_owned());
        let span = Span { previous, first: first.at, last: last.at, last_key: last.key, schedule };
        let cause = UnfinishedCause::Missed;
        Owed { key: first.key, span, next, count, cause, attempts: 0, error: None }
    }

    fn expand(parts: &[Owed]) -> Vec<(String, Times)> {
        let all = Vec::from_iter(parts.iter().flat_map(Owed::occurrences));
        assert_eq!(parts.iter().map(|it| it.count).sum::<i64>(), all.len() as i64);
        all
    }

    #[test]
    fn a_selection_and_its_rest_divide_a_range() {
        let range = range();
        let all = expand(std::slice::from_ref(&range));
        let keys = [&all[0].0, "2027-10-31T02:20:00+2", &range.span.last_key, "2028-é", "1"];
        for prefix in keys.iter().flat_map(|key| key.char_indices().map(|(at, _)| &key[..at])) {
            let (parts, expected) = (range.with_prefix(prefix), all.iter().cloned());
            let expected: (Vec<_>, Vec<_>) = expected.partition(|it| it.0.starts_with(prefix));
            assert_eq!((expand(&parts), expand(&range.without(&parts))), expected, "{prefix}");
        }
        for it @ (key, times) in &all {
            let found = [times.previous, times.at - 1].map(|time| range.containing(time));
            for part in found.into_iter().chain([range.with_key(key)]) {
                assert_eq!(expand(part.as_slice()), std::slice::from_ref(it));
            }
        }
        for outside in [range.span.previous - 1, range.span.last] {
            assert_eq!(range.containing(outside), None);
        }
    }
}
