//! Decides which expired completion records can be deleted without repeating scheduled work.
//!
//! Expiry alone is not enough: a clock that is ahead for a moment makes every record look expired.

use crate::{
    base::model::schedule::Schedule,
    work::{
        plan::rows::CONTINUOUS,
        sql::prune::{Dependent, Expired},
    },
};

/// A period's record outlives this many acquisitions of its lease. That protects replicas which do
/// not read the schedule's state.
const ACQUISITIONS_KEPT: i64 = 100;
/// How the key of every occurrence starts. `0` is any digit.
const TIMESTAMP: &str = "0000-00-00T00:00:00";

pub(super) fn is_needed(record: &Expired, schedules: &[Dependent]) -> bool {
    let suffix = after_timestamp(&record.key);
    let may_be_cron = matches!(suffix, Some("" | "+2"));
    let (mut may_have_schedule, mut is_assigned) = (false, false);
    for row in schedules.iter().filter(|row| row.lease == record.lease) {
        if row.last_key.as_ref() == Some(&record.key) || may_be_in_range(row, &record.key) {
            return true;
        }
        let Some(schedule) = row.schedule.as_ref().filter(|it| *it != CONTINUOUS) else { continue };
        may_have_schedule = true;
        match Schedule::parse(schedule).map(|schedule| schedule.find(&record.key)) {
            Ok(Some(occurrence)) if Some(occurrence.at) > row.assigned_until => return true,
            Ok(Some(_)) => is_assigned = true,
            // This build lacks the feature `cron`, or the time zone.
            Err(_) if may_be_cron => return true,
            Ok(None) | Err(_) => {}
        }
    }
    let is_period =
        suffix.is_some_and(|it| it.starts_with("Z/P")) || (may_be_cron && may_have_schedule);
    let is_obsolete = is_assigned && record.is_lease_dormant;
    is_period && record.acquisitions <= ACQUISITIONS_KEPT && !is_obsolete
}

/// A retry of the range must still find this occurrence done. It compares only dates, because a
/// repeated hour puts keys out of order.
fn may_be_in_range(Dependent { first_key, last_key, .. }: &Dependent, key: &str) -> bool {
    let [first, date, last] = [first_key.as_deref(), Some(key), last_key.as_deref()]
        .map(|key| key?.get(.."0000-00-00".len()));
    first.is_some() && first <= date && date <= last
}

fn after_timestamp(key: &str) -> Option<&str> {
    let (start, rest) = key.split_at_checked(TIMESTAMP.len())?;
    let shape = start.bytes().map(|byte| if byte.is_ascii_digit() { b'0' } else { byte });
    shape.eq(TIMESTAMP.bytes()).then_some(rest)
}
