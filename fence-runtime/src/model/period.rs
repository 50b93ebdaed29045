//! The occurrence that a run is for, with its neighbours.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

#[cfg(feature = "cron")]
use jiff::{Timestamp, ZonedDateTime, tz::TimeZone};

/// The scheduled time of a run, and the occurrences before and after it.
///
/// Use these times instead of the clock: they are the same when a run is late or retried. A job
/// that closes a day or a month covers `previous()..at()`.
///
/// ```
/// # #[cfg(feature = "cron")]
/// # fn bill(period: fence_runtime::Period) {
/// // With `cron = "30 2 1 * *"`, the run of 1 April 2027 gets "2027-03".
/// let month = period.previous_local().strftime("%Y-%m").to_string();
/// # }
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Period {
    pub(crate) previous: i64,
    pub(crate) at: i64,
    pub(crate) next: i64,
    #[cfg(feature = "cron")]
    pub(super) zone: TimeZone,
}

impl Period {
    /// The occurrence before this one. After a schedule change, it is the last one that ran.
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

/// Local times need the feature `cron`. The time zone of an `every` job is UTC.
#[cfg(feature = "cron")]
impl Period {
    /// [`previous`](Self::previous) in the job's time zone.
    #[must_use]
    pub fn previous_local(&self) -> ZonedDateTime {
        self.local(self.previous)
    }

    /// [`at`](Self::at) in the job's time zone.
    #[must_use]
    pub fn at_local(&self) -> ZonedDateTime {
        self.local(self.at)
    }

    /// [`next`](Self::next) in the job's time zone.
    #[must_use]
    pub fn next_local(&self) -> ZonedDateTime {
        self.local(self.next)
    }

    fn local(&self, micros: i64) -> ZonedDateTime {
        let limit = if micros < 0 { Timestamp::MIN } else { Timestamp::MAX };
        ZonedDateTime::new(Timestamp::from_microsecond(micros).unwrap_or(limit), self.zone.clone())
    }
}

fn system_time(micros: i64) -> SystemTime {
    let shift = if micros < 0 { SystemTime::checked_sub } else { SystemTime::checked_add };
    shift(&UNIX_EPOCH, Duration::from_micros(micros.unsigned_abs())).unwrap_or(UNIX_EPOCH)
}
