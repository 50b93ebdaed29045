//! Finds the past occurrence that an operator names by its key or by a prefix.

use std::{collections::BTreeMap, iter::successors};

use super::actions::list;
use crate::{
    model::schedule::{Occurrence, Schedule},
    plan::Times,
    text::quoted,
};

/// How many keys an error suggests.
pub(super) const SUGGESTIONS: usize = 4;
/// Ends a key in the second pass of a repeated hour.
const SECOND_PASS: &str = "+2";

pub(super) fn times(schedule: &Schedule, at: i64) -> Times {
    let or_at = |occurrence: Option<Occurrence>| occurrence.map_or(at, |it| it.at);
    [or_at(schedule.latest(at - 1)), at, or_at(schedule.after(at))]
}

/// `recorded` has the history's matches. Their periods win, because the schedule may have changed.
pub(super) fn resolve(
    schedule: &Schedule,
    recorded: &[(String, Times)],
    text: &str,
    now: i64,
) -> Result<(String, Times), String> {
    let nearby = nearby(schedule, text, now);
    let mut scheduled = Vec::from_iter(schedule.find(text));
    // Where a former schedule applied, the current one had no occurrences.
    if recorded.iter().all(|(key, _)| schedule.find(key).is_some()) {
        for key in nearby.iter().map(|it| it.key.trim_end_matches(SECOND_PASS)) {
            scheduled.extend(schedule.find(key));
            scheduled.extend(schedule.find(&format!("{key}{SECOND_PASS}")));
        }
    }
    let scheduled = scheduled.into_iter().filter(|it| it.key.starts_with(text));
    let scheduled = scheduled.map(|it| (it.key, times(schedule, it.at)));
    let mut matches: BTreeMap<_, _> = scheduled.chain(recorded.iter().cloned()).collect();
    if matches.contains_key(text) {
        matches.retain(|key, _| key == text);
    }
    let is_future = !matches.is_empty()
        || schedule.after(now).is_some_and(|it| *it.key < *text && is_date(text));
    matches.retain(|_, times| times[1] <= now);
    if matches.len() > 1 || text.is_empty() {
        let (text, keys) = (quoted(text, 100), list(matches.keys().map(String::as_str)));
        return Err(format!("{text} matches several occurrences: use a full key, such as {keys}"));
    }
    matches.pop_first().ok_or_else(|| {
        let text = quoted(text, 100);
        let cause = match is_future {
            true => format!("{text} is in the future"),
            false => format!("{text} is not an occurrence of `{}`", schedule.text()),
        };
        let keys = list(nearby.iter().filter(|it| it.at <= now).map(|it| &*it.key));
        format!("{cause}: use a past occurrence, such as {keys}")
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
