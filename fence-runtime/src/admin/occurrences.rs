//! Finds the past occurrence that an operator names by its key or by a prefix.

use std::{collections::BTreeSet, iter::successors};

use super::actions::list;
use crate::{
    base::{
        model::{
            period::Times,
            schedule::{Occurrence, Schedule},
        },
        text::quoted,
    },
    work::plan::lookup::{Ledger, OccurrenceState},
};

/// How many keys an error suggests.
pub(super) const SUGGESTIONS: usize = 4;
/// Ends a key in the second pass of a repeated hour.
const SECOND_PASS: &str = "+2";

/// A few keys of a schedule, among them the first two from `first` on that start with `text`.
pub(super) fn candidates(schedule: &Schedule, first: i64, text: &str, now: i64) -> Vec<String> {
    let start = schedule.latest(first).into_iter().chain(schedule.after(first));
    let nearby = nearby(schedule, text, now).into_iter().chain(start).chain(schedule.find(text));
    let passes = nearby.flat_map(|it| {
        let key = it.key.trim_end_matches(SECOND_PASS);
        [schedule.find(key), schedule.find(&format!("{key}{SECOND_PASS}"))]
    });
    passes.flatten().map(|it| it.key).collect()
}

/// `recorded` has the history's matches.
pub(super) fn resolve(
    schedule: &Schedule,
    ledger: &Ledger<'_>,
    recorded: &[(String, Times)],
    text: &str,
    now: i64,
) -> Result<(String, OccurrenceState), String> {
    let scheduled = ledger.schedules().flat_map(|(it, first)| candidates(&it, first, text, now));
    let known = recorded.iter().map(|it| &it.0).chain(ledger.keys());
    let keys = scheduled.chain(known.cloned());
    let keys: BTreeSet<String> = keys.filter(|key| key.starts_with(text)).collect();
    // Where the history shows another schedule, nothing can be assumed.
    let may_assume = recorded.iter().all(|(key, _)| ledger.assumed(key, true).is_some());
    let found = keys.iter().map(|key| {
        let times = recorded.iter().find(|it| it.0 == *key).map(|it| it.1);
        let times = times.or_else(|| ledger.assumed(key, false).filter(|_| may_assume));
        (key.clone(), ledger.find(key, times))
    });
    let mut matches: Vec<_> = found.filter(|it| it.1 != OccurrenceState::NeverDue).collect();
    if matches.iter().any(|it| it.0 == text) {
        matches.retain(|it| it.0 == text);
    }
    let has_period = |it: &(String, OccurrenceState)| {
        matches!(it.1, OccurrenceState::Assigned(_) | OccurrenceState::Waiting(_))
    };
    match matches.iter().any(has_period) {
        true => matches.retain(has_period),
        false => matches.truncate(1),
    }
    if matches.len() > 1 || text.is_empty() {
        let (text, keys) = (quoted(text, 100), list(matches.iter().map(|it| it.0.as_str())));
        return Err(format!("{text} matches several occurrences: use a full key, such as {keys}"));
    }
    matches.pop().ok_or_else(|| {
        let is_past = |key: &String| schedule.find(key).is_none_or(|it| it.at <= now);
        let is_future = !keys.is_empty()
            || schedule.after(now).is_some_and(|it| *it.key < *text && is_date(text));
        let (quoted, schedule_text) = (quoted(text, 100), schedule.text());
        let cause = match is_future {
            _ if keys.iter().any(is_past) => format!("{quoted} was never due"),
            true => format!("{quoted} is in the future"),
            false => format!("{quoted} is not an occurrence of `{schedule_text}`"),
        };
        let nearby = ledger.schedules().flat_map(|(it, _)| nearby(&it, text, now));
        let is_due =
            |key: &String| ledger.find(key, ledger.assumed(key, true)) != OccurrenceState::NeverDue;
        let mut keys: Vec<String> = nearby.map(|it| it.key).filter(is_due).collect();
        keys.truncate(SUGGESTIONS);
        match list(keys.iter().map(String::as_str)) {
            keys if keys.is_empty() => format!("{cause}: use a past occurrence"),
            keys => format!("{cause}: use a past occurrence, such as {keys}"),
        }
    })
}

fn is_date(text: &str) -> bool {
    text.split('-').next().is_some_and(|year| year.len() == 4 && year.parse::<u16>().is_ok())
}

/// The occurrences whose keys sort around `text`, or else those around `now`.
fn nearby(schedule: &Schedule, text: &str, now: i64) -> Vec<Occurrence> {
    // Keys sort by time, so bisection finds the last moment whose latest key is below the text.
    let (mut low, mut high) = (if is_date(text) { 0 } else { now }, now + 1);
    while high - low > 1 {
        let middle = low.midpoint(high);
        match schedule.latest(middle) {
            Some(it) if *it.key >= *text => high = middle,
            _ => low = middle,
        }
    }
    let before = successors(schedule.latest(low), |it| schedule.latest(it.at - 1));
    let after = successors(schedule.after(low), |it| schedule.after(it.at));
    before.take(SUGGESTIONS / 2).chain(after.take(SUGGESTIONS / 2)).collect()
}
