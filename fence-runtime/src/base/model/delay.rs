//! The limits of the option `delay`, and how messages show it.

use std::time::Duration;

use super::{
    date_time,
    schedule::{Schedule, with_unit},
};
use crate::base::{
    error::{Error, ErrorKind},
    limits::LONGEST_PERIOD,
};

/// Each waiting period has a work row, and every plan of its job reads all those rows.
pub(crate) const MAX_WAITING_PERIODS: usize = 1000;
const SECOND: i64 = 1_000_000;

/// Returns the delay in microseconds.
pub(super) fn check(delay: Duration, schedule: &Schedule) -> Result<i64, Error> {
    if delay.is_zero() {
        return Ok(0);
    }
    let longest = schedule.longest_delay().min(LONGEST_PERIOD.as_secs());
    if delay > Duration::from_secs(longest) {
        let message = format!(
            "`delay` ({delay:?}) must be at most {} for the schedule {schedule:?}: the limit is \
             365 days and {MAX_WAITING_PERIODS} periods",
            with_unit(longest)
        );
        return Err(Error::new(ErrorKind::Config, message));
    }
    Ok(delay.as_micros() as i64)
}

/// A delay in microseconds as the attribute writes it, such as `3h`.
pub(crate) fn describe(delay: i64) -> String {
    if delay % SECOND == 0 {
        with_unit((delay / SECOND).unsigned_abs())
    } else {
        format!("{:?}", Duration::from_micros(delay.unsigned_abs()))
    }
}

/// Why a request for a period is refused until `time`. The text follows the period's name. A period
/// that is not open, such as a cancelled one, does not start then.
pub(crate) fn refusal(time: i64, is_open: bool) -> String {
    let time = format_time(time);
    if is_open {
        format!("waits for the job's `delay`, and cannot start before {time}")
    } else {
        format!("will not run by itself. Repeat the request after {time}, when its `delay` ends")
    }
}

/// The first whole second at or after this time, in UTC.
pub(crate) fn format_time(micros: i64) -> String {
    let seconds = micros.saturating_add(SECOND - 1) / SECOND;
    date_time::format(seconds, "Z").unwrap_or_else(|| "an invalid time".to_owned())
}
