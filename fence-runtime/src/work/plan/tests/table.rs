//! The rows of a table, and the words of their expected values.
//!
//! Times are in UTC and in one week, from Sunday to Saturday. `Mon` is Monday at 00:00, so the
//! period `Mon..Tue` is all of Monday.

use std::time::{Duration, SystemTime};

use super::job::Job;

pub(super) const MINUTE: i64 = 60_000_000;
const DAY: i64 = 24 * 60 * MINUTE;
/// 2027-02-28.
const SUNDAY: i64 = 20_877 * DAY;
const DAYS: [&str; 7] = ["Sun", "Mon", "Tue", "Wed", "Thu", "Fri", "Sat"];

/// Parses `Tue` or `Tue 02:30`.
pub(super) fn time(text: &str) -> i64 {
    let (day, clock) = text.split_once(' ').unwrap_or((text, "00:00"));
    let (hour, minute) = clock.split_once(':').unwrap();
    let minutes = hour.parse::<i64>().unwrap() * 60 + minute.parse::<i64>().unwrap();
    SUNDAY + DAYS.iter().position(|it| *it == day).unwrap() as i64 * DAY + minutes * MINUTE
}

pub(super) fn date(text: &str) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_micros(time(text).unsigned_abs())
}

/// The inverse of [`time`]. It rounds up to a minute, which hides the jitter of a short backoff.
pub(super) fn show(time: i64) -> String {
    let since = time - SUNDAY + MINUTE - 1;
    let days = since.div_euclid(DAY);
    let name = usize::try_from(days).ok().and_then(|index| DAYS.get(index));
    let day = name.map_or_else(|| format!("Sun{days:+}d"), |name| name.to_string());
    match since.rem_euclid(DAY) / MINUTE {
        0 => day,
        minutes => format!("{day} {:02}:{:02}", minutes / 60, minutes % 60),
    }
}

pub(super) struct Case {
    name: &'static str,
    job: Job,
    expected: &'static str,
}

pub(super) fn case(name: &'static str, job: Job, expected: &'static str) -> Case {
    Case { name, job, expected }
}

/// Compares what each job does now, if all its runs succeed, until it has to wait.
#[track_caller]
pub(super) fn check(cases: impl IntoIterator<Item = Case>) {
    check_by(|mut job| job.events().join(", "), cases);
}

/// Reports every row that fails.
#[track_caller]
pub(super) fn check_by(describe: fn(Job) -> String, cases: impl IntoIterator<Item = Case>) {
    let mut failures = String::new();
    for Case { name, job, expected } in cases {
        let actual = describe(job);
        if actual != expected {
            failures += &format!("\n{name}\n  expected: {expected}\n    actual: {actual}");
        }
    }
    assert!(failures.is_empty(), "{failures}");
}
