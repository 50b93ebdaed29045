//! Decides which expired completion records can be deleted without repeating scheduled work.
//!
//! Expiry alone is not enough: a clock that is ahead for a moment makes every record look expired.

use crate::{
    backend::prune::{Dependent, Expired},
    model::schedule::Schedule,
};

/// A period's record outlives this many acquisitions of its lease. That protects replicas which do
/// not read the schedule's state.
const ACQUISITIONS_KEPT: i64 = 100;
/// How the key of every occurrence starts. `0` is any digit.
const TIMESTAMP: &str = "0000-00-00T00:00:00";

/// `state` is `None` if this fence cannot read the state table.
pub(super) fn is_needed(record: &Expired, state: Option<&[Dependent]>) -> bool {
    let suffix = after_timestamp(&record.key);
    let may_be_cron = matches!(suffix, Some("" | "+2"));
    let (mut may_have_schedule, mut is_settled) = (state.is_none(), false);
    let mut is_unsettled = false;
    for row in state.into_iter().flatten().filter(|row| row.lease == record.lease) {
        if row.work_key.as_ref() == Some(&record.key) {
            return true;
        }
        let Some(schedule) = &row.schedule else { continue };
        may_have_schedule = true;
        match Schedule::parse(schedule).map(|schedule| schedule.find(&record.key)) {
            Ok(Some(occurrence)) if Some(occurrence.at) > row.settled_at => is_unsettled = true,
            Ok(Some(_)) => is_settled = true,
            // This build lacks the feature `cron`, or the time zone.
            Err(_) if may_be_cron => return true,
            Ok(None) | Err(_) => {}
        }
    }
    // The row of a renamed job never advances. A rollback needs only the newest records.
    if is_unsettled {
        return !is_settled || record.acquisitions <= 10 * ACQUISITIONS_KEPT;
    }
    let is_period =
        suffix.is_some_and(|it| it.starts_with("Z/P")) || (may_be_cron && may_have_schedule);
    let is_obsolete = is_settled && record.is_lease_dormant;
    is_period && record.acquisitions <= ACQUISITIONS_KEPT && !is_obsolete
}

fn after_timestamp(key: &str) -> Option<&str> {
    let (start, rest) = key.split_at_checked(TIMESTAMP.len())?;
    let shape = start.bytes().map(|byte| if byte.is_ascii_digit() { b'0' } else { byte });
    shape.eq(TIMESTAMP.bytes()).then_some(rest)
}
