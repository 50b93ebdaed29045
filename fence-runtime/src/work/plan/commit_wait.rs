//! The wait for the transactions that were open at the end of a period.
//!
//! A scheduler that keeps running treats the period as not due until the wait is over. Any other
//! caller may be the only one for that period, so it acquires the lease and then waits.

use super::rules::Rules;
use crate::base::model::{micros::micros, period::Times, schedule::Schedule};

/// In microseconds.
const LONGEST_WAIT: i64 = 5_000_000;
/// The wait takes at most this fraction of the period, and of `max_runtime`.
const DIVISOR: i64 = 10;

impl Rules<'_> {
    /// When the period's wait ends, if `now` is within that wait.
    pub(crate) fn end_of_commit_wait(&self, period: Times, now: i64) -> Option<i64> {
        let length = period.at.saturating_sub(period.previous);
        let limit = length.min(self.max_runtime.map_or(i64::MAX, micros));
        let end = period.at.saturating_add(LONGEST_WAIT.min(limit / DIVISOR));
        (self.policy.waits_for_commits && (period.at..end).contains(&now)).then_some(end)
    }

    /// When a standing scheduler sees the occurrence at this time as due.
    pub(crate) fn ready_at(&self, schedule: &Schedule, at: i64) -> i64 {
        if !self.is_standing() || !self.policy.waits_for_commits {
            return at;
        }
        self.end_of_commit_wait(schedule.times(at), at).unwrap_or(at)
    }

    /// The time up to which occurrences get their periods.
    pub(super) fn horizon(&self, schedule: &Schedule, now: i64) -> i64 {
        let latest = self.policy.waits_for_commits.then(|| schedule.latest(now)).flatten();
        latest.filter(|it| self.ready_at(schedule, it.at) > now).map_or(now, |it| it.at - 1)
    }
}
