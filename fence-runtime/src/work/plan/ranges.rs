//! A work row can stand for a range of missed occurrences. This file selects parts of such a row.

use std::iter::successors;

use super::rows::{WorkRow, is_time};
use crate::base::{
    model::{period::Times, schedule::Schedule},
    order::Order,
};

/// The length of the date in a key. Within a day, a repeated hour can put keys out of order.
const DATE: usize = "2027-03-02".len();

impl WorkRow {
    /// The first and the last due time.
    fn bounds(&self) -> Option<(i64, i64)> {
        self.first_due_at
            .zip(self.period_end)
            .filter(|(first, last)| is_time(*first) && is_time(*last))
    }

    /// `None` for a single unit, which needs none, and if this build cannot read it.
    pub(crate) fn range_schedule(&self) -> Option<Schedule> {
        Schedule::parse(self.schedule.as_ref().filter(|_| self.units > 1)?).ok()
    }

    /// Adds the occurrence that follows a range.
    pub(super) fn absorb(&mut self, next: &Self) -> bool {
        let follows = self.units > 1 && self.period_end == next.period_start;
        if follows {
            (self.period_end, self.next_due_at) = (next.period_end, next.next_due_at);
            (self.last_key, self.units) = (next.last_key.clone(), self.units + 1);
        }
        follows
    }

    pub(crate) fn period_of(&self, key: &str) -> Option<Times> {
        self.with_key(key)?.times()
    }

    /// A row for each occurrence. Empty for a range whose schedule this build cannot read.
    pub(crate) fn occurrences(&self) -> impl Iterator<Item = Self> + Send + use<> {
        let range = self.clone();
        let first = self.with_key(&self.work_key);
        successors(first, move |before| {
            let at = before.next_due_at.filter(|at| range.units > 1 && is_time(*at))?;
            range.between(at, at)
        })
    }

    /// The occurrences that are due between two times, both included.
    fn between(&self, from: i64, to: i64) -> Option<Self> {
        let (start, end) = self.bounds()?;
        if from <= start && end <= to {
            return Some(self.clone());
        }
        let schedule = self.range_schedule()?;
        let first = schedule.after(from.max(start) - 1)?;
        let last = schedule.latest(to.min(end)).filter(|it| it.at >= first.at)?;
        let mut part = self.clone();
        if first.at > start {
            let previous = schedule.latest(first.at - 1)?;
            (part.period_start, part.previous_key) = (Some(previous.at), Some(previous.key));
            (part.work_key, part.completion_key) = (first.key.clone(), first.key);
        }
        (part.first_due_at, part.period_end) = (Some(first.at), Some(last.at));
        (part.next_due_at, part.last_key) = (Some(schedule.times(last.at).next), Some(last.key));
        part.units = schedule.count(first.at, last.at);
        Some(part)
    }

    pub(crate) fn with_key(&self, key: &str) -> Option<Self> {
        if self.units <= 1 {
            return (self.work_key == key).then(|| self.clone());
        }
        let at = self.range_schedule()?.find(key)?.at;
        self.between(at, at)
    }

    /// The occurrences that another row of the same schedule has too.
    pub(crate) fn overlap(&self, other: &Self) -> Option<Self> {
        other.bounds().and_then(|(first, last)| self.between(first, last))
    }

    /// The occurrence whose period has this time. A period includes its start.
    pub(crate) fn containing(&self, time: i64) -> Option<Self> {
        let due = self.range_schedule().and_then(|it| it.after(time)).map_or(0, |it| it.at);
        let due = due.max(self.bounds()?.0);
        self.between(due, due).filter(|it| it.period_start <= Some(time) && time < due)
    }

    /// The parts whose keys begin with this text, in order.
    pub(crate) fn with_prefix(&self, prefix: &str) -> Vec<Self> {
        let Some((schedule, (start, end))) = self.range_schedule().zip(self.bounds()) else {
            let last_of_range = self.last_key.as_ref().filter(|_| self.units > 1);
            let keys = [&self.work_key].into_iter().chain(last_of_range);
            let matches = keys.into_iter().all(|key| key.starts_with(prefix));
            return Vec::from_iter(matches.then(|| self.clone()));
        };
        let date = prefix.get(..DATE).unwrap_or(prefix);
        // The first moment at which the latest key passes the test.
        let bisect = |test: &dyn Fn(&str) -> bool| {
            let (mut low, mut high) = (start - 1, end + 1);
            while high - low > 1 {
                let middle = low.midpoint(high);
                match schedule.latest(middle).is_some_and(|it| test(&it.key)) {
                    true => high = middle,
                    false => low = middle,
                }
            }
            high
        };
        let from = bisect(&|key| key >= date);
        let to = bisect(&|key| key > date && !key.starts_with(date)) - 1;
        if date == prefix {
            return Vec::from_iter(self.between(from, to));
        }
        let day = successors(schedule.after(from - 1), |it| schedule.after(it.at));
        let day = Vec::from_iter(day.take_while(|it| it.at <= to));
        let series = day.split(|it| !it.key.starts_with(prefix));
        series.filter_map(|it| self.between(it.first()?.at, it.last()?.at)).collect()
    }

    /// `None` for a single unit.
    pub(crate) fn without_first(&self) -> Option<Self> {
        let (first, last) = self.bounds().filter(|_| self.units > 1)?;
        self.between(first + 1, last)
    }

    /// These parts, which are in order, and the rest between them.
    pub(crate) fn split(&self, parts: &[Self]) -> Vec<Self> {
        let mut all = [self.without(parts), parts.to_vec()].concat();
        all.order_by_key(|it| it.period_end);
        all
    }

    /// What is left without these parts, which are in order.
    pub(crate) fn without(&self, parts: &[Self]) -> Vec<Self> {
        let parts = || parts.iter().filter_map(Self::bounds);
        let starts = [i64::MIN + 1].into_iter().chain(parts().map(|(_, last)| last + 1));
        let ends = parts().map(|(first, _)| first - 1).chain([i64::MAX]);
        starts.zip(ends).filter_map(|(from, to)| self.between(from, to)).collect()
    }
}

#[cfg(all(test, feature = "cron"))]
mod tests {
    use super::*;
    use crate::work::plan::rows::ScheduleRow;

    /// Every 20 minutes, over the three days around the end of summer time.
    fn range() -> WorkRow {
        let schedule = Schedule::parse("*/20 * * * * Europe/Berlin").unwrap();
        let [first, last] =
            ["2027-10-30T01:00:00", "2027-11-01T03:00:00"].map(|key| schedule.find(key).unwrap());
        let times = Times { previous: first.at - 5, ..schedule.times(last.at) };
        WorkRow {
            schedule: Some(schedule.text().to_owned()),
            first_due_at: Some(first.at),
            last_key: Some(last.key),
            units: schedule.count(first.at, last.at),
            ..ScheduleRow::default().occurrence(&first.key, times, 0)
        }
    }

    fn expand(parts: &[WorkRow]) -> Vec<(String, Times)> {
        let all = parts.iter().flat_map(WorkRow::occurrences);
        let all = Vec::from_iter(all.map(|it| (it.work_key.clone(), it.times().unwrap())));
        assert_eq!(parts.iter().map(|it| it.units).sum::<i64>(), all.len() as i64);
        all
    }

    #[test]
    fn a_selection_and_its_rest_divide_a_range() {
        let range = range();
        let all = expand(std::slice::from_ref(&range));
        assert!(all.windows(2).all(|pair| pair[0].1.at == pair[1].1.previous));
        let last_key = range.last_key.as_ref().unwrap();
        let keys = [&all[0].0, "2027-10-31T02:20:00+2", last_key, "2028-é", "1"];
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
        for outside in [range.period_start.unwrap() - 1, range.period_end.unwrap()] {
            assert_eq!(range.containing(outside), None);
        }
    }
}
