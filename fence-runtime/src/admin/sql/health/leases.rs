//! The health of a lease row `l`.

use super::{Clock, FAILING, OK, OVERDUE, PAUSED, RUNNING, is_lease_paused};
use crate::{
    admin::sql::{by_key, look_up},
    base::{limits::MAX_TTL, model::micros::micros},
    db::{Dialect, Tables},
    work::plan::snapshot::CLOCK_TOLERANCE,
};

/// Joins the lease of `row` as `l`. It leaves out `holder` and `progress`, which a login for
/// monitoring may not be allowed to read.
pub(crate) fn lease_of(tables: &Tables, row: &str) -> String {
    let columns = "lease_name, owner_token, fence_token, leased_until, acquired_at, renewed_at, \
                   ended_at, outcome, paused";
    look_up(
        tables.dialect,
        tables.leases(),
        "l",
        columns,
        &format!("l.lease_name = {row}.lease_name"),
    )
}

/// A run holds `l`.
pub(crate) fn is_held(dialect: Dialect, clock: &Clock) -> String {
    format!("{} > {}", dialect.micros("l.leased_until"), clock.now)
}

/// The latest finished run of the lease row `l` failed or was lost, and was not dismissed.
pub(crate) fn has_failed(dialect: Dialect, l: &str, now: i64) -> String {
    format!(
        "({l}outcome NOT IN \
            ('succeeded', 'dropped', 'postponed', 'revoked', 'superseded', 'retired') \
         OR ({} BETWEEN 1 AND {now} \
            AND ({l}outcome = 'retired' AND {l}ended_at = {l}leased_until) IS NOT TRUE))",
        dialect.micros(&format!("{l}leased_until"))
    )
}

/// The health of `l` itself. A work row reports the failures of its own runs. A row that has
/// changed since the latest run ended is taken to cover that run: an acquire that starts nothing
/// replaces the owner, and a plan removes the rows that are no longer shown.
pub(crate) fn of_lease(tables: &Tables, clock: &Clock) -> String {
    let dialect = tables.dialect;
    let mut failing = has_failed(dialect, "l.", clock.now);
    let (until, ended) = (dialect.micros("l.leased_until"), dialect.micros("l.ended_at"));
    let has_expired = format!("{until} BETWEEN 1 AND {}", clock.now);
    let ended = format!("CASE WHEN {has_expired} THEN {until} ELSE {ended} END");
    // A guard's commit completes the work, and a crash may come before the release.
    failing += &format!(
        " AND NOT ({has_expired} AND EXISTS (SELECT 1 FROM {} \
            WHERE d.lease_name = l.lease_name AND d.fence_token = l.fence_token))",
        by_key(dialect, tables.done(), "d")
    );
    failing += &format!(
        " AND NOT EXISTS (SELECT 1 FROM {} \
            WHERE s.lease_name = l.lease_name AND s.updated_at >= {ended}) \
         AND NOT EXISTS (SELECT 1 FROM {} \
            WHERE w.lease_name = l.lease_name AND w.retry_at IS NOT NULL \
            AND (w.owner_token = l.owner_token OR w.updated_at >= {ended}))",
        by_key(dialect, tables.schedules(), "s"),
        by_key(dialect, tables.work(), "w")
    );
    by_lease(dialect, &failing, &is_lease_paused(clock), clock.now)
}

/// The run that holds `l` has renewed it, and started ten seconds ago. A job that loops never ends
/// with a success, so this makes up for its earlier failure.
pub(super) fn has_recovered(dialect: Dialect, now: i64) -> String {
    let [until, acquired] = ["l.leased_until", "l.acquired_at"].map(|it| dialect.micros(it));
    format!("({until} > {now} AND {acquired} <= {now} - 10000000 AND l.renewed_at > l.acquired_at)")
}

/// `l` was renewed while the database's clock was ahead, so it outlasts a holder that is gone. A
/// renewal after the clock's correction resets `renewed_at`, but keeps the distant expiry.
///
/// On MySQL and SQLite, `renewed_at` is 0 in a row that was migrated from format 1.
pub(super) fn is_stuck(dialect: Dialect, now: i64) -> String {
    let [until, renewed] = ["l.leased_until", "l.renewed_at"].map(|it| dialect.micros(it));
    let future = now + CLOCK_TOLERANCE;
    let long_ago = now - micros(MAX_TTL) - CLOCK_TOLERANCE;
    format!("({until} > {now} AND ({renewed} > {future} OR {renewed} BETWEEN 1 AND {long_ago}))")
}

pub(super) fn by_lease(dialect: Dialect, is_failing: &str, is_paused: &str, now: i64) -> String {
    format!(
        "CASE WHEN {} THEN {OVERDUE} \
         WHEN {is_failing} AND NOT {} THEN {FAILING} WHEN {is_paused} THEN {PAUSED} \
         WHEN {} > {now} THEN {RUNNING} ELSE {OK} END",
        is_stuck(dialect, now),
        has_recovered(dialect, now),
        dialect.micros("l.leased_until")
    )
}

/// A cheap test that passes every lease row whose health is not `Ok`.
pub(crate) fn is_notable_lease(dialect: Dialect, clock: &Clock) -> String {
    clock.pauses.of_all().map_or_else(|| is_unusual_lease(dialect), |_| "1 = 1".to_owned())
}

/// A key for `GROUP BY` that puts all finished leases into one group. Look up the other leases
/// afterwards: on MySQL, each further expression in that pass adds seconds for a million rows.
pub(crate) fn name_unless_finished(dialect: Dialect) -> String {
    format!("CASE WHEN {} THEN {} END", is_unusual_lease(dialect), dialect.lease_key())
}

/// The opposite of a finished lease, which is released after a success and has no pause of its own.
fn is_unusual_lease(dialect: Dialect) -> String {
    let until = dialect.micros("l.leased_until");
    format!("(l.paused IS NOT NULL OR l.outcome <> 'succeeded' OR {until} > 0)")
}
