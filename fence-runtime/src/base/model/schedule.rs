//! When a job is due: `every` or `cron`. Times are microseconds since 1970.

use std::{fmt, sync::Arc, time::Duration};

#[cfg(feature = "cron")]
use crate::base::model::cron::{Cron, Source};
use crate::base::{
    error::{Error, ErrorKind},
    limits::LONGEST_PERIOD,
    model::{
        date_time,
        delay::MAX_WAITING_PERIODS,
        period::{Period, Times},
        work::end_of_key,
    },
    text::quoted,
};

const SECOND: i64 = 1_000_000;
const UNITS: [(char, u64); 4] = [('d', 86_400), ('h', 3600), ('m', 60), ('s', 1)];

/// A time at which a job is due, and its work key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Occurrence {
    pub(crate) key: String,
    pub(crate) at: i64,
}

impl Occurrence {
    /// Both times are in seconds.
    pub(super) fn new(nominal: i64, suffix: &str, at: i64) -> Option<Self> {
        Some(Self { key: date_time::format(nominal, suffix)?, at: at.checked_mul(SECOND)? })
    }
}

/// Occurrences have distinct keys and distinct times. Searches return `None` only for times that
/// are thousands of years away.
#[derive(Clone)]
pub(crate) enum Schedule {
    Every(Arc<Every>),
    #[cfg(feature = "cron")]
    Cron(Arc<Cron>),
}

/// Its times are in seconds.
pub(crate) struct Every {
    period: i64,
    offset: i64,
    text: String,
    end_of_key: String,
}

impl Every {
    fn latest(&self, now: i64) -> Option<Occurrence> {
        let at = now - (now - self.offset).rem_euclid(self.period);
        Occurrence::new(at, &self.end_of_key, at)
    }
}

impl Schedule {
    pub(crate) fn every(period: Duration, offset: Duration) -> Result<Self, Error> {
        check_every(period, offset)?;
        let (period, offset) = (period.as_secs(), offset.as_secs());
        let text = match offset {
            0 => format!("every {}", with_unit(period)),
            _ => format!("every {} offset {}", with_unit(period), with_unit(offset)),
        };
        let end_of_key = end_of_key(period);
        let (period, offset) = (period.cast_signed(), offset.cast_signed());
        Ok(Self::Every(Arc::new(Every { period, offset, text, end_of_key })))
    }

    #[cfg(feature = "cron")]
    pub(crate) fn cron(source: &Source) -> Result<Self, Error> {
        Cron::cached(source).map(Self::Cron)
    }

    /// The form that is stored and shown: `every 1d offset 3h`, `30 2 * * * Europe/Berlin`.
    pub(crate) fn text(&self) -> &str {
        match self {
            Self::Every(every) => &every.text,
            #[cfg(feature = "cron")]
            Self::Cron(cron) => &cron.text,
        }
    }

    /// The inverse of [`text`](Self::text).
    pub(crate) fn parse(text: &str) -> Result<Self, Error> {
        let error = |why: &str| {
            Error::new(ErrorKind::Config, format!("the schedule {} {why}", quoted(text, 255)))
        };
        let invalid = || error("is invalid: run the job to store its schedule again");
        if let Some(every) = text.strip_prefix("every ") {
            let (period, offset) = every.split_once(" offset ").unwrap_or((every, "0s"));
            let (period, offset) = duration(period).zip(duration(offset)).ok_or_else(invalid)?;
            return Self::every(period, offset);
        }
        match text.rsplit_once(' ') {
            #[cfg(feature = "cron")]
            Some((expression, zone)) => Self::cron(&(expression.into(), zone.into())),
            #[cfg(not(feature = "cron"))]
            Some(_) => Err(error("is a cron expression: enable the feature `cron`")),
            None => Err(invalid()),
        }
    }

    /// Whether they differ at most in their zone, which is no part of a key.
    pub(crate) fn has_keys_of(&self, other: &Self) -> bool {
        let [own, other] = [self, other].map(|it| match it.text().rsplit_once(' ') {
            Some((expression, _)) if it.interval().is_none() => expression,
            _ => it.text(),
        });
        own == other
    }

    /// The period of `every`.
    pub(crate) fn interval(&self) -> Option<i64> {
        match self {
            Self::Every(every) => Some(every.period * SECOND),
            #[cfg(feature = "cron")]
            Self::Cron(_) => None,
        }
    }

    /// The last occurrence at or before `now`.
    pub(crate) fn latest(&self, now: i64) -> Option<Occurrence> {
        let now = now.div_euclid(SECOND);
        match self {
            Self::Every(every) => every.latest(now),
            #[cfg(feature = "cron")]
            Self::Cron(cron) => cron.latest(now),
        }
    }

    /// The first occurrence after `now`.
    pub(crate) fn after(&self, now: i64) -> Option<Occurrence> {
        let now = now.div_euclid(SECOND);
        match self {
            Self::Every(every) => every.latest(now + every.period),
            #[cfg(feature = "cron")]
            Self::Cron(cron) => cron.after(now),
        }
    }

    /// The occurrence with exactly this key.
    pub(crate) fn find(&self, key: &str) -> Option<Occurrence> {
        match self {
            Self::Every(every) => {
                let at = date_time::parse(key.strip_suffix(&every.end_of_key)?)?;
                every.latest(at).filter(|found| found.key == key)
            }
            #[cfg(feature = "cron")]
            Self::Cron(cron) => cron.find(key),
        }
    }

    /// The neighbours of the occurrence at this time, by the calendar.
    pub(crate) fn times(&self, at: i64) -> Times {
        let or_at = |occurrence: Option<Occurrence>| occurrence.map_or(at, |it| it.at);
        Times { previous: or_at(self.latest(at - 1)), at, next: or_at(self.after(at)) }
    }

    /// The time after which no occurrence has this key or an earlier one. `None`: the key is of
    /// another kind.
    pub(crate) fn reaches(&self, key: &str) -> Option<i64> {
        match self {
            Self::Every(_) => self.find(key).map(|it| it.at),
            #[cfg(feature = "cron")]
            Self::Cron(cron) => cron.reaches(key).map(|at| at * SECOND),
        }
    }

    /// The number of occurrences from `first` to `last`, which are two of them.
    pub(crate) fn count(&self, first: i64, last: i64) -> i64 {
        match self {
            Self::Every(every) => (last - first).div_euclid(every.period * SECOND) + 1,
            #[cfg(feature = "cron")]
            Self::Cron(cron) => cron.count(first / SECOND, last / SECOND),
        }
    }

    /// In seconds: the longest delay with which at most [`MAX_WAITING_PERIODS`] wait at once.
    pub(super) fn longest_delay(&self) -> u64 {
        match self {
            Self::Every(every) => every.period.unsigned_abs() * MAX_WAITING_PERIODS as u64,
            #[cfg(feature = "cron")]
            Self::Cron(cron) => cron.longest_delay(),
        }
    }

    /// The first instant at which this schedule's clock shows a local time, given in seconds.
    pub(super) fn instant(&self, local: i64) -> Option<i64> {
        match self {
            Self::Every(_) => Some(local * SECOND),
            #[cfg(feature = "cron")]
            Self::Cron(cron) => Some(cron.instants(local)?[0] * SECOND),
        }
    }

    /// The first occurrence whose key starts with `prefix`, or the error message.
    #[cfg(feature = "testing")]
    pub(crate) fn first_with_prefix(&self, prefix: &str) -> Result<Occurrence, String> {
        if let Some(found) = self.find(prefix) {
            return Ok(found);
        }
        let rest = "0000-01-01T00:00:00".get(prefix.len()..).unwrap_or_default();
        let start = format!("{prefix}{rest}");
        let first = date_time::parse(&start).and_then(|local| {
            let from = self.instant(local)?;
            std::iter::successors(self.after(from - 1), |last| self.after(last.at))
                .find(|found| found.key >= start)
        });
        let fix = match first {
            Some(first) if first.key.starts_with(prefix) => return Ok(first),
            Some(next) => format!("the next one is {:?}", next.key),
            None => "write a local time, such as \"2027-04-01\" or \"2027-04-01T02:30\"".into(),
        };
        Err(format!("the schedule {self:?} has no occurrence at {}: {fix}", quoted(prefix, 50)))
    }

    /// Adds this schedule's time zone.
    pub(crate) fn period(&self, Times { previous, at, next }: Times) -> Period {
        Period {
            previous,
            at,
            next,
            #[cfg(feature = "cron")]
            zones: std::array::from_fn(|_| self.zone()),
        }
    }

    #[cfg(feature = "cron")]
    pub(super) fn zone(&self) -> jiff::tz::TimeZone {
        match self {
            Self::Every(_) => jiff::tz::TimeZone::UTC,
            Self::Cron(cron) => cron.zone.clone(),
        }
    }

    /// Whether both are cron schedules and have a key in common.
    pub(crate) fn shares_a_cron_key(&self, other: &Self) -> bool {
        match (self, other) {
            #[cfg(feature = "cron")]
            (Self::Cron(a), Self::Cron(b)) => a.shares_a_key(b),
            (_, _) => false,
        }
    }
}

impl fmt::Debug for Schedule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self.text(), f)
    }
}

fn check_every(period: Duration, offset: Duration) -> Result<(), Error> {
    let is_whole = |duration: Duration| duration.subsec_nanos() == 0;
    if !is_whole(period) || period.is_zero() || period > LONGEST_PERIOD {
        let message = format!("`every` ({period:?}) must be whole seconds, from 1 s to 365 days");
        return Err(Error::new(ErrorKind::Config, message));
    }
    if !is_whole(offset) || offset >= period {
        let message = format!(
            "`offset` ({offset:?}) must be whole seconds, and shorter than `every` ({period:?})"
        );
        return Err(Error::new(ErrorKind::Config, message));
    }
    Ok(())
}

pub(super) fn with_unit(seconds: u64) -> String {
    let largest = UNITS.into_iter().find(|(_, length)| seconds.is_multiple_of(*length));
    let (unit, length) = largest.unwrap_or(('s', 1));
    format!("{}{unit}", seconds / length)
}

fn duration(text: &str) -> Option<Duration> {
    let seconds =
        |(unit, length)| text.strip_suffix(unit)?.parse::<u64>().ok()?.checked_mul(length);
    UNITS.into_iter().find_map(seconds).map(Duration::from_secs)
}
