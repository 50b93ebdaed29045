//! The health of a schedule row `s`, apart from its work.

use super::{
    Clock, FAILING, IS_RETIRED, OK, OVERDUE, PAUSED,
    attempt::{IS_FIRST_RUN, was_lost_once},
    is_paused,
    leases::lease_of,
    paused_name,
};
use crate::{
    admin::sql::{by_key, conflicts, delays},
    db::Tables,
};

/// `s` with its lease and its delay, to follow `FROM`.
pub(crate) fn schedules(tables: &Tables, clock: &Clock) -> String {
    format!("{} s{}{}", tables.schedules(), lease_of(tables, "s"), delays::join(tables, clock))
}

/// A cheap test that passes every schedule whose health is not `Ok`, unless only its lease is
/// paused.
pub(crate) fn is_notable_schedule(tables: &Tables, clock: &Clock) -> String {
    let is_all_paused = if clock.pauses.of_all().is_some() { "1 = 1" } else { "1 = 0" };
    format!(
        "(s.state IN ('rejected', 'damaged') OR s.next_due_at < {0} OR s.overdue_at < {0} \
         OR {is_all_paused} OR {1} IS NOT NULL OR {2})",
        clock.overdue_before,
        paused_name(tables, clock, "s"),
        conflicts::is_of_schedule(tables, clock)
    )
}

pub(crate) fn of_schedule(tables: &Tables, clock: &Clock) -> String {
    let is_paused = is_paused(tables, clock, "s");
    let has_conflict = conflicts::is_of_schedule(tables, clock);
    let is_late = is_late(tables, clock);
    format!(
        "CASE WHEN {IS_RETIRED} THEN {OK} WHEN {has_conflict} THEN {OVERDUE} \
         WHEN (s.state <> 'active' OR {is_late}) AND NOT {is_paused} THEN {OVERDUE} \
         WHEN s.state <> 'active' THEN {FAILING} WHEN {is_paused} THEN {PAUSED} ELSE {OK} END"
    )
}

/// No replica has planned the next period, or two periods have passed without a success.
fn is_late(tables: &Tables, clock: &Clock) -> String {
    let late = clock.overdue_before;
    let delay = delays::length(clock);
    let is_recovering = is_recovering(tables, clock);
    format!(
        "(s.next_due_at < {late} - {delay} \
         OR CASE WHEN s.overdue_at < {late} THEN NOT {is_recovering} END)"
    )
}

/// After one crash, the second occurrence without a success may take as long as any other.
fn is_recovering(tables: &Tables, clock: &Clock) -> String {
    let dialect = tables.dialect;
    let delay = delays::length(clock);
    format!(
        "(s.state = 'active' AND {until} > {now} AND (SELECT COUNT(*) FROM {running} \
            JOIN {crashed} ON c.lease_name = o.lease_name AND c.schedule_id = o.schedule_id \
            WHERE o.lease_name = s.lease_name AND o.schedule_id = s.schedule_id \
            AND {IS_FIRST_RUN} AND o.period_end + {delay} = s.overdue_at \
            AND c.ordinal < o.ordinal AND {was_lost}) = 1)",
        until = dialect.micros("l.leased_until"),
        now = clock.now,
        running = by_key(dialect, tables.work(), "o"),
        crashed = by_key(dialect, tables.work(), "c"),
        was_lost = was_lost_once("c")
    )
}
