//! The option `delay`. A period gets its work row when it ends, and that row waits.
//!
//! The row does not store its start time, so an edit of the delay needs no change of work rows.
//! `admin/sql/delays.rs` has the same rule in SQL.

use super::{
    rows::{WorkKind, WorkRow},
    snapshot::Snapshot,
};

impl WorkRow {
    /// When this period may have its first attempt, if that is after `now`.
    pub(crate) fn waits_until(&self, delay: i64, now: i64) -> Option<i64> {
        // A postponement or a shutdown counts as no attempt, but may leave the work half done.
        let has_begun = self.attempts > 0 || self.has_steps;
        if delay == 0 || self.kind != WorkKind::Occurrence || has_begun {
            return None;
        }
        Some(self.period_end?.saturating_add(delay)).filter(|start| *start > now)
    }
}

impl Snapshot {
    /// The same by the stored delay, for callers that do not have the job's options.
    pub(crate) fn waits_until(&self, row: &WorkRow) -> Option<i64> {
        row.waits_until(self.schedule.as_ref()?.start_delay, self.now)
    }

    /// The oldest of the schedule's periods whose delay has not passed.
    pub(crate) fn first_waiting(&self) -> Option<&WorkRow> {
        let periods = self.own_work().filter(|row| row.ordinal.is_some());
        periods.filter(|row| self.waits_until(row).is_some()).min_by_key(|row| row.period_end)
    }

    /// The key of the latest period whose delay has passed.
    pub(crate) fn latest_due_key(&self) -> Option<&String> {
        match self.first_waiting() {
            Some(waiting) => waiting.previous_key.as_ref(),
            None => self.schedule.as_ref()?.last_key.as_ref(),
        }
    }
}

/// Counts the periods that have become due after a given one. A waiting period does not count, so
/// it cannot make an earlier one too old for `catch_up`.
pub(super) struct DuePeriods {
    last_ordinal: i64,
    waiting_ordinals: Vec<i64>,
}

impl DuePeriods {
    /// `rows` must include all waiting periods.
    pub(super) fn new(last_ordinal: i64, rows: &[WorkRow], delay: i64, now: i64) -> Self {
        let waiting = rows.iter().filter(|row| row.waits_until(delay, now).is_some());
        let mut waiting_ordinals = Vec::from_iter(waiting.filter_map(|row| row.ordinal));
        waiting_ordinals.sort_unstable();
        // An empty period shares the ordinal of the period before it.
        waiting_ordinals.dedup();
        Self { last_ordinal, waiting_ordinals }
    }

    /// `None` if the schedule does not try this row.
    pub(super) fn after(&self, row: &WorkRow) -> Option<i64> {
        let ordinal = row.ordinal?;
        let earlier = self.waiting_ordinals.partition_point(|it| *it <= ordinal);
        let waiting = (self.waiting_ordinals.len() - earlier) as i64;
        Some(self.last_ordinal.saturating_sub(ordinal).saturating_sub(waiting))
    }
}
