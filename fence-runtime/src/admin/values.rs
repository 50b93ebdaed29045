//! Converts stored times and texts to those of the public types.

use std::time::{Duration, SystemTime};

use crate::base::{
    limits::LONGEST_NOTE,
    text::{excerpt, hide_passwords},
};

/// 9999-12-30, near the end of what RFC 3339 can express.
const LAST: i64 = 253_402_128_000_000_000;

pub(super) fn at(micros: i64) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_micros(micros.clamp(0, LAST).unsigned_abs())
}

pub(super) fn micros(duration: Duration) -> i64 {
    i64::try_from(duration.as_micros()).unwrap_or(LAST).min(LAST)
}

pub(super) fn since_1970(time: SystemTime) -> i64 {
    time.duration_since(SystemTime::UNIX_EPOCH).map_or(0, micros)
}

/// SQL by hand, or an older release, may have written any text.
pub(super) fn clean(text: String) -> String {
    excerpt(hide_passwords(&text), LONGEST_NOTE)
}

#[cfg(feature = "serde")]
pub(super) fn rfc3339<S: serde::Serializer>(
    time: &(impl Copy + Into<Option<SystemTime>>),
    serializer: S,
) -> Result<S::Ok, S::Error> {
    let time = (*time).into().map(jiff::Timestamp::try_from).transpose();
    let text = time.map_err(serde::ser::Error::custom)?.map(|time| time.to_string());
    serde::Serialize::serialize(&text, serializer)
}

#[cfg(feature = "serde")]
pub(super) fn seconds<S: serde::Serializer>(
    duration: &Option<Duration>,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    serde::Serialize::serialize(&duration.map(|duration| duration.as_secs_f64()), serializer)
}
