//! Where the periods of a new job begin. Its first one must be one that it owes.

use super::{calendar::Calendar, rules::Rules};
use crate::base::model::schedule::Schedule;

/// In microseconds: how late a call may be, and still be meant for an occurrence.
const CALL_TOLERANCE: i64 = 300_000_000;

impl Calendar<'_> {
    /// Registers a new job. Until it has a period, `starts` or a call can move its start back.
    pub(super) fn find_first_period(&mut self, rules: Rules<'_>, schedule: &Schedule) {
        let now = self.now;
        // Its registration may have waited for another list, or for the database.
        let listed_at = rules.listed_at.map_or(now, |at| at.min(now));
        let first = first_occurrence(rules, schedule, now);
        let owed_after = first.map_or(listed_at, |at| at - 1);
        if self.row.schedule.is_none() {
            self.register(schedule, owed_after);
        }
        self.rewind(schedule, owed_after);
        if self.row.assigned_until.is_some() {
            return;
        }
        if let Some(starts) = self.row.starts_at.filter(|at| *at <= now) {
            self.row.registered_at = self.row.registered_at.min(Some(starts - 1));
        }
        // `run` asks for the latest period, even if a scheduler has registered the job.
        if schedule.interval().is_some() && !rules.is_scheduler() {
            self.row.registered_at = self.row.registered_at.min(Some(owed_after));
        }
    }
}

/// The occurrence that has passed, and that a new job takes. `None`: it waits for the next one.
fn first_occurrence(rules: Rules<'_>, schedule: &Schedule, now: i64) -> Option<i64> {
    let latest = |time: i64| schedule.latest(time).map(|it| it.at);
    let waits = schedule.interval().is_none() || (rules.is_scheduler() && rules.policy.required);
    if !waits {
        return latest(now);
    }
    if rules.is_standing() {
        return None;
    }
    // A platform may call only at the job's own times, with or without its delay.
    let just_before = |time: i64| latest(time).filter(|at| time - at <= CALL_TOLERANCE);
    just_before(now - rules.policy.delay).or_else(|| just_before(now))
}
