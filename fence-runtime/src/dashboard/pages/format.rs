//! Times, durations, numbers and names as text.

use std::time::{Duration, SystemTime};

use maud::{Markup, html};

use crate::base::{limits::LONGEST_NOTE, text::excerpt};

pub(super) fn utc(time: SystemTime, format: &str) -> String {
    jiff::Timestamp::try_from(time)
        .map_or_else(|_| "unknown".into(), |time| time.strftime(format).to_string())
}

/// `3h 5m ago` or `in 20s`.
pub(super) fn relative(time: SystemTime, now: SystemTime) -> String {
    let distance = now.duration_since(time).unwrap_or_else(|ahead| ahead.duration());
    match distance.as_secs() {
        0 => "now".into(),
        seconds if time < now => format!("{} ago", two_units(seconds)),
        seconds => format!("in {}", two_units(seconds)),
    }
}

pub(super) fn last_success(job: &crate::admin::JobSummary, now: SystemTime) -> Markup {
    moment(job.last_success, now, if job.tracks_success { "none" } else { "unknown" })
}

/// The relative time above the date, or `otherwise`.
pub(super) fn moment(time: Option<SystemTime>, now: SystemTime, otherwise: &str) -> Markup {
    html! {
        @if let Some(time) = time {
            time datetime=(utc(time, "%FT%TZ")) title=(utc(time, "%F %T UTC")) {
                (relative(time, now))
                small { (utc(time, "%a %-d %b, %H:%M")) }
            }
        } @else {
            span.muted { (otherwise) }
        }
    }
}

pub(super) fn duration(duration: Duration) -> String {
    match duration.as_secs() {
        0 => format!("{}ms", duration.as_millis()),
        1..10 => format!("{:.1}s", duration.as_secs_f64()),
        seconds => two_units(seconds),
    }
}

fn two_units(seconds: u64) -> String {
    match (seconds / 86_400, seconds / 3600 % 24, seconds / 60 % 60, seconds % 60) {
        (0, 0, 0, seconds) => format!("{seconds}s"),
        (0, 0, minutes, seconds) => format!("{minutes}m {seconds}s"),
        (0, hours, minutes, _) => format!("{hours}h {minutes}m"),
        (days, hours, ..) => format!("{days}d {hours}h"),
    }
}

/// `10,000`.
pub(super) fn count(number: u64) -> String {
    match number / 1000 {
        0 => number.to_string(),
        thousands => format!("{},{:03}", count(thousands), number % 1000),
    }
}

/// `1 lease` or `2 leases`.
pub(super) fn counted(number: u64, noun: &str) -> String {
    format!("{} {noun}{}", count(number), if number == 1 { "" } else { "s" })
}

/// A lease name, job name or work key, without characters that reverse the text around it.
pub(super) fn name(name: &str) -> String {
    excerpt(name, LONGEST_NOTE)
}

/// `Given up` for `given_up`.
pub(super) fn label(snake_case: &str) -> String {
    let (first, rest) = snake_case.split_at_checked(1).unwrap_or_default();
    first.to_uppercase() + &rest.replace('_', " ")
}
