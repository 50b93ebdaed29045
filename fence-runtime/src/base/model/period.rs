//! The occurrence that a run is for, with its neighbours.

use std::{
    ops::Range,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

#[cfg(feature = "cron")]
use jiff::{
    Timestamp, ZonedDateTime,
    civil::DateTime,
    tz::{Offset, TimeZone},
};

#[cfg(feature = "cron")]
use super::schedule::Schedule;

/// A [`Period`] without its time zone, in microseconds since 1970.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Times {
    pub(crate) previous: i64,
    pub(crate) at: i64,
    pub(crate) next: i64,
}

impl Times {
    /// Other occurrences cover the time before this one.
    pub(crate) fn is_empty(self) -> bool {
        self.previous >= self.at
    }
}

#[doc = page!("api/Period")]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Period {
    pub(crate) previous: i64,
    pub(crate) at: i64,
    pub(crate) next: i64,
    #[cfg(feature = "cron")]
    pub(super) zones: [TimeZone; 3],
}

impl Period {
    /// Returns `previous()..at()` in seconds since 1970, rounded down. The end is not included.
    ///
    /// A period shorter than a second can give an empty range. A regular period lasts at least a
    /// second, but one after a [schedule edit](crate::manual::schedules#change-a-schedule) can be
    /// empty.
    #[must_use]
    pub fn unix_seconds(&self) -> Range<i64> {
        self.previous.div_euclid(1_000_000)..self.at.div_euclid(1_000_000)
    }

    /// The occurrence before this one. After a schedule edit, the last of the former schedule.
    #[must_use]
    pub fn previous(&self) -> SystemTime {
        system_time(self.previous)
    }

    /// When this occurrence became due.
    #[must_use]
    pub fn at(&self) -> SystemTime {
        system_time(self.at)
    }

    /// The occurrence after this one.
    #[must_use]
    pub fn next(&self) -> SystemTime {
        system_time(self.next)
    }
}

/// # Local times
///
/// The time zone of an `every` job is UTC. An occurrence from before a change of the zone keeps the
/// local time that it had.
#[cfg(feature = "cron")]
impl Period {
    /// [`previous`](Self::previous) in the job's time zone. Needs the feature `cron`.
    #[must_use]
    pub fn previous_local(&self) -> ZonedDateTime {
        local(self.previous, &self.zones[0])
    }

    /// [`at`](Self::at) in the job's time zone. Needs the feature `cron`.
    #[must_use]
    pub fn at_local(&self) -> ZonedDateTime {
        local(self.at, &self.zones[1])
    }

    /// [`next`](Self::next) in the job's time zone. Needs the feature `cron`.
    #[must_use]
    pub fn next_local(&self) -> ZonedDateTime {
        local(self.next, &self.zones[2])
    }

    /// Restores the local times that the keys of the previous and of this occurrence name. In a new
    /// zone they could fall into another month.
    ///
    /// A job's first period has no previous key. It starts in the zone of `original_schedule`,
    /// which has made the period due.
    pub(crate) fn keep_local_times(
        mut self,
        previous_key: Option<&str>,
        key: Option<&str>,
        original_schedule: Option<&str>,
    ) -> Self {
        let zone = |key: Option<&str>, micros: i64| {
            let (nominal, zone): (DateTime, _) = (key?.get(..19)?.parse().ok()?, &self.zones[2]);
            let [before, at] =
                [micros.saturating_sub(1), micros].map(|it| local(it, zone).datetime());
            // A time that the clocks skip lies between the two.
            if nominal == at || (before..at).contains(&nominal) {
                return Some(zone.clone());
            }
            let seconds = Offset::UTC.to_timestamp(nominal).ok()?.as_second() - micros / 1_000_000;
            Some(TimeZone::fixed(Offset::from_seconds(seconds.try_into().ok()?).ok()?))
        };
        let original_zone = || Some(Schedule::parse(original_schedule?).ok()?.zone());
        if let Some(at) = zone(key, self.at) {
            self.zones[0] = zone(previous_key, self.previous)
                .or_else(original_zone)
                .unwrap_or_else(|| at.clone());
            self.zones[1] = at;
        }
        self
    }
}

#[cfg(feature = "cron")]
fn local(micros: i64, zone: &TimeZone) -> ZonedDateTime {
    let limit = if micros < 0 { Timestamp::MIN } else { Timestamp::MAX };
    ZonedDateTime::new(Timestamp::from_microsecond(micros).unwrap_or(limit), zone.clone())
}

fn system_time(micros: i64) -> SystemTime {
    let shift = if micros < 0 { SystemTime::checked_sub } else { SystemTime::checked_add };
    shift(&UNIX_EPOCH, Duration::from_micros(micros.unsigned_abs())).unwrap_or(UNIX_EPOCH)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::model::schedule::Schedule;

    #[test]
    fn unix_seconds_cover_the_period_that_has_ended() {
        let daily = Schedule::every(Duration::from_hours(24), Duration::ZERO).expect("valid");
        let times = Times { previous: -500_000, at: 86_400_000_000, next: 172_800_000_000 };
        assert_eq!(daily.period(times).unix_seconds(), -1..86_400);
    }
}
