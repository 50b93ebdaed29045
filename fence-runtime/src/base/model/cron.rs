//! The occurrences of a cron expression in a time zone.
//!
//! croner finds the matching local times. This file maps them to instants, because a work key needs
//! the nominal time, which croner does not report across a clock change:
//!
//! | expression | local times that are skipped | local times that are repeated |
//! |---|---|---|
//! | matches every hour | do not occur | occur twice, the second key ends in `+2` |
//! | any other | occur once, when the gap ends | occur in the first pass |
//!
//! Times are seconds since 1970. A *local* time is an instant plus its UTC offset.

use std::{
    collections::HashMap,
    sync::{Arc, LazyLock, Mutex, OnceLock, PoisonError},
};

use jiff::{
    Timestamp,
    civil::{DateTime, date},
    tz::{Offset, TimeZone},
};

use crate::base::{
    error::{Error, ErrorKind},
    model::{
        date_time, delay::MAX_WAITING_PERIODS, schedule::Occurrence, searches::Searches, zones,
    },
};

/// The cache drops its unused schedules when it has grown by at least this many.
const CACHED: usize = 4096;
const SECOND_PASS: &str = "+2";
/// The length of each month outside a leap year.
const MONTH_DAYS: [u8; 12] = [31, 28, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31];

/// An expression and a zone name, as the user wrote them.
pub(crate) type Source = (String, String);

pub(crate) struct Cron {
    pub(super) text: String,
    pub(super) zone: TimeZone,
    pattern: croner::Cron,
    /// With `L-n`, the pattern matches this many days after an occurrence.
    days_early: u8,
    is_hourly: bool,
    days: OnceLock<Box<[u64]>>,
    longest_delay: OnceLock<u64>,
    forward: Searches,
    backward: Searches,
}

/// The time between two clock changes.
struct Stretch {
    start: i64,
    offset: i64,
    offset_before: i64,
}

impl Stretch {
    /// The local time at which the clock was changed.
    fn changed_at(&self) -> i64 {
        self.start + self.offset_before
    }

    /// A local time in the gap before this stretch occurs at its start.
    fn occurrence(&self, local: i64) -> Option<Occurrence> {
        let mark = if local < self.changed_at() { SECOND_PASS } else { "" };
        Occurrence::new(local, mark, (local - self.offset).max(self.start))
    }
}

/// Parsed schedules. One that is in use elsewhere, as by a scheduler's list, is never dropped.
#[derive(Default)]
struct Cache {
    schedules: HashMap<Source, Arc<Cron>>,
    /// How many were in use at the last eviction.
    kept: usize,
}

impl Cache {
    fn insert(&mut self, source: Source, cron: Arc<Cron>) {
        if self.schedules.len() >= 2 * self.kept + CACHED {
            self.schedules.retain(|_, cron| Arc::strong_count(cron) > 1);
            self.kept = self.schedules.len();
        }
        self.schedules.insert(source, cron);
    }
}

impl Cron {
    pub(super) fn cached(source: &Source) -> Result<Arc<Self>, Error> {
        static CACHE: LazyLock<Mutex<Cache>> = LazyLock::new(Mutex::default);
        let cache = || CACHE.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(cron) = cache().schedules.get(source) {
            return Ok(cron.clone());
        }
        let cron = zones::zone(&source.1).and_then(|zone| Self::new(&source.0, zone));
        let cron = Arc::new(cron.map_err(|message| Error::new(ErrorKind::Config, message))?);
        cache().insert(source.clone(), cron.clone());
        Ok(cron)
    }

    pub(super) fn new(expression: &str, zone: TimeZone) -> Result<Self, String> {
        let (expression, pattern, days_early) = fence_syntax::cron::expression(expression)?;
        let text = format!("{expression} {}", zone.iana_name().unwrap_or("UTC"));
        let is_hourly = pattern.pattern.hours.values().len() == 24;
        let (days, longest_delay, forward, backward) = Default::default();
        Ok(Self {
            text,
            zone,
            pattern,
            days_early,
            is_hourly,
            days,
            longest_delay,
            forward,
            backward,
        })
    }

    pub(super) fn latest(&self, mut until: i64) -> Option<Occurrence> {
        loop {
            let stretch = self.stretch(until)?;
            let local = self.match_until(until + stretch.offset)?;
            if local >= self.first_local(&stretch) {
                return stretch.occurrence(local);
            }
            until = stretch.start - 1;
        }
    }

    pub(super) fn after(&self, now: i64) -> Option<Occurrence> {
        let mut from = now + 1;
        loop {
            let stretch = self.stretch(from)?;
            let first = self.first_local(&stretch);
            if from == stretch.start
                && let Some(local) = self.match_until(from + stretch.offset)
                && local >= first
            {
                return stretch.occurrence(local);
            }
            let local = self.match_from(first.max(from + stretch.offset))?;
            let change = self.zone.following(instant(from)?).next();
            match change.map(|change| change.timestamp().as_second()) {
                Some(end) if local - stretch.offset >= end => from = end,
                _ => return stretch.occurrence(local),
            }
        }
    }

    pub(super) fn find(&self, key: &str) -> Option<Occurrence> {
        let local = date_time::parse(key.strip_suffix(SECOND_PASS).unwrap_or(key))?;
        let [earlier, later] = self.instants(local)?;
        let candidates = [earlier, later, self.stretch(later)?.start];
        candidates.into_iter().filter_map(|at| self.latest(at)).find(|found| found.key == key)
    }

    /// When this zone's clocks show the local time of a key, which may be of another expression.
    pub(super) fn reaches(&self, key: &str) -> Option<i64> {
        let local = date_time::parse(key.strip_suffix(SECOND_PASS).unwrap_or(key))?;
        Some(self.instants(local)?[usize::from(key.ends_with(SECOND_PASS))])
    }

    /// The number of occurrences from `first` to `last`. It skips over whole days, hours and
    /// minutes in which the clocks do not change.
    pub(super) fn count(&self, first: i64, last: i64) -> i64 {
        let pattern = &self.pattern.pattern;
        let [hours, minutes, seconds] = [&pattern.hours, &pattern.minutes, &pattern.seconds]
            .map(|field| field.values().len() as i64);
        let blocks =
            [(date_time::DAY, hours * minutes * seconds), (3600, minutes * seconds), (60, seconds)];
        let (mut from, mut count) = (first, 0);
        while let Some(at) = self.after(from - 1).map(|it| it.at / 1_000_000)
            && at <= last
            && let Some((stretch, moment)) = self.stretch(at).zip(instant(at))
        {
            let change = self.zone.following(moment).next().map(|it| it.timestamp().as_second());
            let earliest = from.max(stretch.start + 1).max(stretch.changed_at() - stretch.offset);
            let block = blocks.into_iter().find_map(|(length, count)| {
                let start = at - (at + stretch.offset).rem_euclid(length);
                let end = start + length;
                (start >= earliest && end <= change.unwrap_or(end).min(last + 1))
                    .then_some((end, count))
            });
            let (end, inside) = block.unwrap_or((at + 1, 1));
            (from, count) = (end, count + inside);
        }
        count
    }

    /// In seconds: the shortest time that [`MAX_WAITING_PERIODS`] periods would take if the
    /// expression matched every day, and the clocks never changed.
    pub(super) fn longest_delay(&self) -> u64 {
        *self.longest_delay.get_or_init(|| {
            let times = self.times_of_day();
            let nth = |index: usize| {
                let day = (index / times.len()) as u64;
                day * date_time::DAY.unsigned_abs() + times[index % times.len()]
            };
            let spans = (0..times.len()).map(|first| nth(first + MAX_WAITING_PERIODS) - nth(first));
            spans.min().unwrap_or(u64::MAX)
        })
    }

    /// The matching times in seconds since midnight, in order.
    fn times_of_day(&self) -> Vec<u64> {
        let pattern = &self.pattern.pattern;
        let mut times = Vec::new();
        for hour in pattern.hours.values() {
            for minute in pattern.minutes.values() {
                let start = u64::from(hour) * 3600 + u64::from(minute) * 60;
                times.extend(pattern.seconds.values().into_iter().map(|it| start + u64::from(it)));
            }
        }
        times
    }

    /// The earlier and the later reading of a local time. They differ only at a clock change.
    pub(super) fn instants(&self, local: i64) -> Option<[i64; 2]> {
        let readings = self.zone.to_ambiguous_timestamp(civil(local)?);
        Some([readings.earlier().ok()?, readings.later().ok()?].map(Timestamp::as_second))
    }

    /// Whether a local time matches both expressions. Keys do not include the zone.
    pub(super) fn shares_a_key(&self, other: &Self) -> bool {
        let (a, b) = (&self.pattern.pattern, &other.pattern.pattern);
        let times = [(&a.hours, &b.hours), (&a.minutes, &b.minutes), (&a.seconds, &b.seconds)];
        let mut times = times.into_iter().map(|(a, b)| (a.values(), b.values()));
        times.all(|(a, b)| a.iter().any(|value| b.contains(value)))
            && self.days().iter().zip(other.days()).any(|(a, b)| a & b != 0)
    }

    /// A bit for each matching day in the 28 years from 1970, after which the calendar repeats.
    fn days(&self) -> &[u64] {
        self.days.get_or_init(|| {
            let mut bits = vec![0; (28 * 366_usize).div_ceil(64)];
            let mut from = 0;
            while let Some(day) = self.match_from(from).map(|local| local / date_time::DAY)
                && let Some(word) = bits.get_mut(day as usize / 64)
            {
                *word |= 1 << (day % 64);
                from = (day + 1) * date_time::DAY;
            }
            bits.into()
        })
    }

    /// The earliest local time that occurs in the stretch.
    fn first_local(&self, stretch: &Stretch) -> i64 {
        if self.is_hourly { stretch.start + stretch.offset } else { stretch.changed_at() }
    }

    fn stretch(&self, at: i64) -> Option<Stretch> {
        let offset = |at| Some(i64::from(self.zone.to_offset(instant(at)?).seconds()));
        let change = self.zone.preceding(instant(at + 1)?).next();
        let start = change.map_or(Timestamp::MIN, |change| change.timestamp()).as_second();
        Some(Stretch { start, offset: offset(at)?, offset_before: offset(start - 1).unwrap_or(0) })
    }

    fn match_from(&self, local: i64) -> Option<i64> {
        self.forward.find(local, || self.search(local, croner::Cron::find_next_occurrence))
    }

    fn match_until(&self, local: i64) -> Option<i64> {
        self.backward.find(local, || self.search(local, croner::Cron::find_previous_occurrence))
    }

    fn search(
        &self,
        local: i64,
        find: fn(&croner::Cron, &DateTime, bool) -> Result<DateTime, croner::CronError>,
    ) -> Option<i64> {
        let early = i64::from(self.days_early) * date_time::DAY;
        Some(seconds(find(&self.pattern, &civil(local + early)?, true).ok()?)? - early)
    }

    pub(super) fn describe(&self) -> String {
        // croner would say "every 45 minutes" for a step that restarts each hour.
        let it = &self.pattern.pattern;
        let parts = [
            (&it.seconds, 60),
            (&it.minutes, 60),
            (&it.hours, 24),
            (&it.days, 0),
            (&it.months, 12),
            (&it.days_of_week, 7),
        ];
        let fields = Vec::from_iter(self.pattern.as_str().split_whitespace());
        let listed = fields.iter().zip(&parts[parts.len().saturating_sub(fields.len())..]).map(
            |(field, (part, count))| {
                let values = part.values();
                let step = field.rsplit_once('/').map(|(_, step)| step.parse().unwrap_or(0));
                match step.is_some_and(|step: usize| step * values.len() != *count)
                    && !part.has_modifiers()
                {
                    true => {
                        "+".repeat(field.starts_with('+').into())
                            + &Vec::from_iter(values.iter().map(u16::to_string)).join(",")
                    }
                    false => (*field).to_owned(),
                }
            },
        );
        let listed = Vec::from_iter(listed).join(" ").parse::<croner::Cron>();
        let words = listed.as_ref().unwrap_or(&self.pattern).describe();
        let words = words.replace("At every", "Every").replace("in every", "every");
        let mut words = match self.days_early {
            0 => words,
            1 => words.replace("on the last day", "on the day before the last day"),
            days => words.replace("on the last day", &format!("{days} days before the last day")),
        };
        if let [.., days, _month, weekdays] = fields[..] {
            words.extend(self.short_month_warning(days));
            if weekdays.contains("#5") {
                words += " Months without a fifth such weekday skip that run; `#L` is the last \
                          one of every month.";
            }
        }
        words
    }

    /// A sentence about the days in the field `days` that one of the expression's months lacks.
    fn short_month_warning(&self, days: &str) -> Option<String> {
        if days.contains('L') {
            return None;
        }
        let months = self.pattern.pattern.months.values();
        let shortest = months.into_iter().map(|month| MONTH_DAYS[usize::from(month - 1)]).min()?;
        // A range such as `10-31` just ends with the month, so only its first day matters.
        let missing: Vec<&str> = days
            .split(',')
            .filter_map(|part| part.split(['-', '/', 'W']).next())
            .filter(|day| day.parse().is_ok_and(|day: u8| day > shortest))
            .collect();
        if missing.is_empty() {
            return None;
        }
        Some(format!(
            " Months without day {} skip that run; `L` is the last day of every month.",
            missing.join(" or ")
        ))
    }
}

fn instant(seconds: i64) -> Option<Timestamp> {
    Timestamp::from_second(seconds).ok()
}

/// `None` outside the years that croner searches.
fn civil(local: i64) -> Option<DateTime> {
    let time = Offset::UTC.to_datetime(instant(local)?);
    (date(1, 1, 1)..date(5000, 1, 1)).contains(&time.date()).then_some(time)
}

fn seconds(local: DateTime) -> Option<i64> {
    Some(Offset::UTC.to_timestamp(local).ok()?.as_second())
}
