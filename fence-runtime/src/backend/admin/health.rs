//! The rules of [`Health`], as SQL over a lease row `l`, a schedule row `s` and a work row `w`.
//!
//! They use only stored columns and the database's clock, so they hold when no replica is running.
//! [`Phase`](crate::plan::phase::Phase) has the same rules for one row in Rust.

use super::{Row, Sql, Tables, conflicts, delays, invalid, join};
use crate::{
    backend::transitions,
    model::{
        pauses::Pauses,
        retry::Retry,
        status_names::{Health, Obstacle},
    },
    plan::{continuous::STABLE_AFTER, rules::micros},
};

/// The moment that a report describes.
#[derive(Clone)]
pub(crate) struct Clock {
    pub(crate) now: i64,
    pub(crate) overdue_before: i64,
    /// A scheduled run without `max_runtime` that started before this counts as hung.
    pub(crate) hung_before: i64,
    /// The tables of migration 6 exist.
    pub(crate) has_history: bool,
    /// Those of migration 8 do too, and their import is finished.
    pub(crate) has_schedules: bool,
    /// Why the state of jobs is unknown, although there may be some.
    pub(crate) handover: Option<String>,
    pub(crate) pauses: Pauses,
    /// Some schedule has two live names. Otherwise queries leave that optional table alone.
    pub(crate) has_conflicts: bool,
    /// Some schedule has the option `delay`, and this login can read it.
    pub(crate) has_delays: bool,
}

const GIVEN_UP: u8 = Health::GivenUp as u8;
const OVERDUE: u8 = Health::Overdue as u8;
pub(super) const FAILING: u8 = Health::Failing as u8;
const PAUSED: u8 = Health::Paused as u8;
const RUNNING: u8 = Health::Running as u8;
pub(super) const OK: u8 = Health::Ok as u8;

pub(super) const IS_RETIRED: &str = "s.state IN ('left', 'retired')";
const COUNTED_ATTEMPTS: &str = "w.attempts - w.forgiven_attempts";
/// The lease's latest run is the first attempt at the work `o`.
const IS_FIRST_RUN: &str =
    "o.state = 'running' AND o.attempts = 1 AND o.owner_token = l.owner_token";

/// `s` with its lease and its delay, to follow `FROM`.
pub(super) fn schedules<P: Sql>(tables: &Tables, clock: &Clock) -> String {
    format!(
        "{} s LEFT JOIN {} l{} ON l.lease_name = s.lease_name{}",
        tables.schedules(),
        tables.leases(),
        P::force_index("PRIMARY"),
        delays::join(tables, clock)
    )
}

/// `w` with its lease, its schedule and that schedule's delay, to follow `FROM`.
pub(super) fn work<P: Sql>(tables: &Tables, clock: &Clock) -> String {
    format!(
        "{} w LEFT JOIN {} l{} ON l.lease_name = w.lease_name \
         LEFT JOIN {} s ON s.lease_name = w.lease_name AND s.schedule_id = w.schedule_id{}",
        tables.work(),
        tables.leases(),
        P::force_index("PRIMARY"),
        tables.schedules(),
        delays::join(tables, clock)
    )
}

/// A completion record wins over a work row, but does not close a whole range.
pub(super) fn is_not_done(tables: &Tables) -> String {
    format!(
        "(SELECT 1 FROM {} d WHERE d.lease_name = w.lease_name AND d.work_key = w.completion_key \
         AND w.units <= 1) IS NULL",
        tables.done()
    )
}

/// Whether reports show `w`. A row that only numbers runs for the history is shown while its run is
/// the lease's latest.
pub(super) fn is_shown(tables: &Tables) -> String {
    // A requested run reads only its own row, so its success clears no cause of an earlier period.
    let is_made_up = format!(
        "(SELECT 1 FROM {} z WHERE z.lease_name = w.lease_name AND z.schedule_id = w.schedule_id \
         AND z.ordinal > w.ordinal AND z.succeeded_at > w.updated_at) IS NOT NULL",
        tables.schedules()
    );
    format!(
        "(w.state <> 'dismissed' \
         AND (w.state <> 'dropped' OR w.cause IN ('given_up', 'too_late') AND NOT ({is_made_up})) \
         AND (w.retry_at IS NOT NULL OR w.owner_token = l.owner_token) AND {})",
        is_not_done(tables)
    )
}

pub(super) fn decode<P: Sql>(row: &Row<P>) -> Result<Health, sqlx::Error> {
    let rank = row.int("health")?;
    Health::ALL.iter().copied().find(|it| *it as i64 == rank).ok_or_else(|| invalid("health"))
}

/// The latest finished run of the lease row `l` failed or was lost, and was not dismissed.
pub(super) fn has_failed<P: Sql>(l: &str, now: i64) -> String {
    format!(
        "({l}outcome NOT IN \
            ('succeeded', 'dropped', 'postponed', 'revoked', 'superseded', 'retired') \
         OR ({} BETWEEN 1 AND {now} \
            AND ({l}outcome = 'retired' AND {l}ended_at = {l}leased_until) IS NOT TRUE))",
        P::micros(&format!("{l}leased_until"))
    )
}

/// The health of `l` itself. A work row reports the failures of its own runs. A row that has
/// changed since the latest run ended is taken to cover that run: an acquire that starts nothing
/// replaces the owner, and a plan removes the rows that are no longer shown.
pub(super) fn of_lease<P: Sql>(tables: &Tables, clock: &Clock) -> String {
    let mut failing = has_failed::<P>("l.", clock.now);
    if clock.has_schedules {
        let (until, ended) = (P::micros("l.leased_until"), P::micros("l.ended_at"));
        let has_expired = format!("{until} BETWEEN 1 AND {}", clock.now);
        let ended = format!("CASE WHEN {has_expired} THEN {until} ELSE {ended} END");
        // A guard's commit completes the work, and a crash may come before the release.
        failing += &format!(
            " AND NOT ({has_expired} AND EXISTS (SELECT 1 FROM {} d \
                WHERE d.lease_name = l.lease_name AND d.fence_token = l.fence_token))",
            tables.done()
        );
        failing += &format!(
            " AND NOT EXISTS (SELECT 1 FROM {} s \
                WHERE s.lease_name = l.lease_name AND s.updated_at >= {ended}) \
             AND NOT EXISTS (SELECT 1 FROM {} w \
                WHERE w.lease_name = l.lease_name AND w.retry_at IS NOT NULL \
                AND (w.owner_token = l.owner_token OR w.updated_at >= {ended}))",
            tables.schedules(),
            tables.work()
        );
    }
    by_lease::<P>(&failing, &is_lease_paused(clock), clock.now)
}

/// The run that holds `l` has renewed it, and started ten seconds ago. A job that loops never ends
/// with a success, so this makes up for its earlier failure.
fn has_recovered<P: Sql>(now: i64) -> String {
    let [until, acquired] = ["l.leased_until", "l.acquired_at"].map(P::micros);
    format!("({until} > {now} AND {acquired} <= {now} - 10000000 AND l.renewed_at > l.acquired_at)")
}

fn by_lease<P: Sql>(is_failing: &str, is_paused: &str, now: i64) -> String {
    format!(
        "CASE WHEN {is_failing} AND NOT {} THEN {FAILING} WHEN {is_paused} THEN {PAUSED} \
         WHEN {} > {now} THEN {RUNNING} ELSE {OK} END",
        has_recovered::<P>(now),
        P::micros("l.leased_until")
    )
}

pub(super) fn is_lease_paused(clock: &Clock) -> String {
    clock.pauses.of_all().map_or("l.paused IS NOT NULL", |_| "1 = 1").to_owned()
}

/// One of these names that the job of `row` has, or NULL. `row` is `s` or `w`.
pub(super) fn name_among<'n, P: Sql>(
    tables: &Tables,
    row: &str,
    names: impl Iterator<Item = &'n String>,
) -> String {
    let names = join(names.map(|name| P::key(name)));
    if names.is_empty() {
        return "NULL".to_owned();
    }
    format!(
        "CASE WHEN {row}.job IN ({names}) THEN {row}.job ELSE (SELECT MIN(n.job) FROM {} n \
            WHERE n.lease_name = {row}.lease_name AND n.schedule_id = {row}.schedule_id \
            AND n.job IN ({names})) END",
        tables.names()
    )
}

/// The name under which the job of `row` is paused, or NULL.
pub(super) fn paused_name<P: Sql>(tables: &Tables, clock: &Clock, row: &str) -> String {
    name_among::<P>(tables, row, clock.pauses.iter().map(|(job, _)| job))
}

pub(super) fn is_paused<P: Sql>(tables: &Tables, clock: &Clock, row: &str) -> String {
    format!("({} OR {} IS NOT NULL)", is_lease_paused(clock), paused_name::<P>(tables, clock, row))
}

/// The [`Obstacle`] to requests for `s`, or -1.
pub(super) fn schedule_obstacle<P: Sql>(tables: &Tables, clock: &Clock) -> String {
    use Obstacle::{NoScheduler, Paused, Rejected, Retired};
    let [retired, rejected, direct, paused] =
        [Retired, Rejected, NoScheduler, Paused].map(|it| it as u8);
    format!(
        "CASE WHEN s.state IS NULL OR {IS_RETIRED} THEN {retired} \
         WHEN s.state <> 'active' THEN {rejected} WHEN s.has_scheduler = 0 THEN {direct} \
         WHEN {} THEN {paused} ELSE -1 END",
        is_paused::<P>(tables, clock, "s")
    )
}

/// The same for `w`.
pub(super) fn work_obstacle<P: Sql>(tables: &Tables, clock: &Clock) -> String {
    let [conflict, once, paused] =
        [Obstacle::Conflict, Obstacle::Once, Obstacle::Paused].map(|it| it as u8);
    format!(
        "CASE WHEN w.kind = 'conflict' THEN {conflict} \
         WHEN w.schedule_id IS NOT NULL THEN {} WHEN w.has_scheduler = 0 THEN {once} \
         WHEN {} THEN {paused} ELSE -1 END",
        schedule_obstacle::<P>(tables, clock),
        is_paused::<P>(tables, clock, "w")
    )
}

pub(super) fn decode_obstacle<P: Sql>(row: &Row<P>) -> Result<Option<Obstacle>, sqlx::Error> {
    let number = row.int("obstacle")?;
    Ok(Obstacle::ALL.iter().copied().find(|it| *it as i64 == number))
}

/// A cheap test that passes every lease row whose health is not `Ok`.
pub(super) fn is_notable_lease<P: Sql>(clock: &Clock) -> String {
    let until = P::micros("l.leased_until");
    format!("({} OR l.outcome <> 'succeeded' OR {until} > 0)", is_lease_paused(clock))
}

/// The same for a schedule row, unless only its lease is paused.
pub(super) fn is_notable_schedule<P: Sql>(tables: &Tables, clock: &Clock) -> String {
    let is_all_paused = if clock.pauses.of_all().is_some() { "1 = 1" } else { "1 = 0" };
    format!(
        "(s.state IN ('rejected', 'damaged') OR s.next_due_at < {0} OR s.overdue_at < {0} \
         OR {is_all_paused} OR {1} IS NOT NULL OR {2})",
        clock.overdue_before,
        paused_name::<P>(tables, clock, "s"),
        conflicts::is_of_schedule(tables, clock)
    )
}

/// The health of `s`, apart from its work.
pub(super) fn of_schedule<P: Sql>(tables: &Tables, clock: &Clock) -> String {
    let (late, is_paused) = (clock.overdue_before, is_paused::<P>(tables, clock, "s"));
    let has_conflict = conflicts::is_of_schedule(tables, clock);
    let delay = delays::length(clock);
    // After one crash, the second occurrence without a success may take as long as any other.
    let is_recovering = format!(
        "(s.state = 'active' AND {until} > {now} AND (SELECT COUNT(*) FROM {work} o \
            JOIN {work} c ON c.lease_name = o.lease_name AND c.schedule_id = o.schedule_id \
            WHERE o.lease_name = s.lease_name AND o.schedule_id = s.schedule_id \
            AND {IS_FIRST_RUN} AND o.period_end + {delay} = s.overdue_at \
            AND c.ordinal < o.ordinal AND {was_lost}) = 1)",
        until = P::micros("l.leased_until"),
        now = clock.now,
        work = tables.work(),
        was_lost = was_lost_once("c")
    );
    format!(
        "CASE WHEN {IS_RETIRED} THEN {OK} WHEN {has_conflict} THEN {OVERDUE} \
         WHEN (s.next_due_at < {late} - {delay} OR s.overdue_at < {late} AND NOT {is_recovering}) \
            AND NOT {is_paused} THEN {OVERDUE} \
         WHEN s.state <> 'active' THEN {FAILING} WHEN {is_paused} THEN {PAUSED} ELSE {OK} END"
    )
}

/// The only attempt at `row` was lost. Another run must hold the lease.
fn was_lost_once(row: &str) -> String {
    format!(
        "{row}.attempts = 1 AND ({row}.state = 'running' OR SUBSTR({row}.outcome, 1, 4) = 'lost')"
    )
}

/// `w` was dropped after one lost run, which is its job's only failure, and the next run is under
/// way.
///
/// An earlier failure still has its row if the start of that run has dropped `w`. Work without
/// attempts left is dropped sooner, so then only the time of the latest success rules one out.
fn is_being_repaired<P: Sql>(tables: &Tables, now: i64) -> String {
    let other = format!(
        "SELECT 1 FROM {} o WHERE o.lease_name = w.lease_name AND o.schedule_id = w.schedule_id \
         AND o.work_key <> w.work_key",
        tables.work()
    );
    format!(
        "(w.state = 'dropped' AND {} AND {} > {now} AND EXISTS ({other} AND {IS_FIRST_RUN}) \
         AND (s.succeeded_at >= w.period_start \
            OR w.cause = 'given_up' AND (w.attempts >= w.max_attempts) IS NOT TRUE \
            AND NOT EXISTS ({other} AND o.state = 'dropped' AND o.cause IS NOT NULL)))",
        was_lost_once("w"),
        P::micros("l.leased_until")
    )
}

/// `w` is a required period that nothing would give up before the next one is due, which can take a
/// month. With the default backoff, its eighth attempt fails about an hour after the first.
///
/// The time of the first failure is not stored. So that quick retries after a late start stay
/// quiet, the backoff serves as an estimate of it. Under `run` or `repeat`, a job may have none.
fn period_keeps_failing(clock: &Clock, is_running: &str) -> String {
    const FAILURES: i64 = 8;
    let due_before = clock.overdue_before.saturating_sub(micros(Retry::default().longest_delay()));
    let grace_period = clock.now - clock.overdue_before;
    let delay = delays::length(clock);
    let is_postponed = transitions::is_postponed("w.");
    let failures = format!("{COUNTED_ATTEMPTS} - CASE WHEN {is_running} THEN 1 ELSE 0 END");
    // `1.0` keeps the product from overflowing.
    format!(
        "(w.required = 1 AND w.ordinal IS NOT NULL AND w.max_attempts IS NULL \
         AND w.state IN ('waiting', 'running') AND NOT {is_postponed} \
         AND {failures} >= {FAILURES} AND w.period_end + {delay} < {due_before} \
         AND (COALESCE(w.backoff, 0) = 0 OR ({failures} - 1.0) * w.backoff >= {grace_period}))"
    )
}

/// Expressions about a `w` that [`is_shown`], in the tables of [`work`].
pub(super) struct Work {
    pub(super) is_running: String,
    /// Its last allowed attempt was lost, and no plan has given it up yet.
    pub(super) is_exhausted: String,
    /// It is unfinished work.
    pub(super) is_listed: String,
    /// Its backoff or its postponement has not ended yet.
    pub(super) is_delayed: String,
    pub(super) is_hung: String,
    /// It has been failing or postponed for too long without progress.
    pub(super) is_stalled: String,
    /// Also if its health is `GivenUp`.
    pub(super) is_overdue: String,
    pub(super) outcome: String,
    /// NULL unless it waits for an attempt.
    pub(super) retry_at: String,
    pub(super) health: String,
}

pub(super) fn of_work<P: Sql>(tables: &Tables, clock: &Clock) -> Work {
    let &Clock { now, overdue_before: late, hung_before, .. } = clock;
    let (until, is_paused) = (P::micros("l.leased_until"), is_paused::<P>(tables, clock, "w"));
    let has_lease = format!(
        "w.state IN ('running', 'dismissed') AND w.owner_token = l.owner_token AND {until} > 0"
    );
    let is_running = format!("(({has_lease} AND {until} > {now}) IS TRUE)");
    let is_waiting = format!("(w.state IN ('waiting', 'running') AND NOT {is_running})");
    let is_retired = format!("(({IS_RETIRED}) IS TRUE)");
    let is_exhausted = format!("({is_waiting} AND ({COUNTED_ATTEMPTS} >= w.max_attempts) IS TRUE)");
    // A lost run ends when its lease expires.
    let stored_end = "w.retry_at - COALESCE(w.backoff, 0)";
    let ended = format!(
        "CASE WHEN {has_lease} AND {until} > {stored_end} THEN {until} ELSE {stored_end} END"
    );
    let retry_at = format!(
        "CASE WHEN {is_waiting} AND NOT {is_exhausted} AND w.retry_at IS NOT NULL \
         THEN {} END",
        delays::after_wait(clock, &format!("{ended} + COALESCE(w.backoff, 0)"))
    );
    let outcome = format!(
        "CASE WHEN w.state <> 'running' OR {is_running} THEN w.outcome \
         WHEN {until} = 0 AND (l.owner_token = w.owner_token \
            OR (l.owner_token = '' AND l.outcome IN ('revoked', 'superseded'))) \
         THEN COALESCE({}, 'lost') ELSE 'lost' END",
        P::bytewise("l.outcome")
    );
    // A pause explains why a scheduler's item is not retried, or why an interrupted run is not.
    let is_held_up = format!("({is_paused} AND (w.has_scheduler = 1 OR w.backoff IS NULL))");
    // An active schedule lists its own occurrences. Nothing may come back for other work.
    let is_abandoned = format!(
        "((w.ordinal IS NULL AND NOT {is_held_up} OR {is_retired}) \
         AND ({retry_at} < {late}) IS TRUE)"
    );
    let is_listed =
        format!("(w.required = 1 AND (w.cause IS NOT NULL OR {is_exhausted} OR {is_abandoned}))");
    let is_hung = format!(
        "({is_running} AND {} < {hung_before} AND (w.kind = 'once' AND w.has_scheduler = 1 \
            OR w.kind = 'occurrence' AND s.has_max_runtime = 0))",
        P::micros("l.acquired_at")
    );
    let is_postponed = transitions::is_postponed("w.");
    // Time in a run or a postponement does not count until the next attempt starts or ends.
    let late_then = format!("w.updated_at - {}", now - late);
    // No later occurrence is due for a rerun or an extra run, so it has the limit of `once` work.
    let request_limit = micros(Retry::default().longest_delay());
    let delay = delays::length(clock);
    let keeps_failing = period_keeps_failing(clock, &is_running);
    let is_stalled = format!(
        "((w.kind = 'once' AND w.state IN ('waiting', 'running') AND w.first_due_at < \
                CASE WHEN {is_running} OR {is_postponed} THEN {late_then} ELSE {late} END \
            OR w.ordinal IS NOT NULL AND {is_postponed} AND w.next_due_at < {late_then} - {delay} \
            OR w.schedule_id IS NOT NULL AND w.ordinal IS NULL AND w.request_id IS NOT NULL \
                AND {is_postponed} AND w.requested_at + {request_limit} < {late_then} \
            OR {keeps_failing}) IS TRUE)"
    );
    // A continuous job is down since its latest run ended, or since its series of failures began.
    let down_since = format!(
        "CASE WHEN {is_postponed} THEN w.retry_at \
         WHEN w.backoff IS NULL OR {ended} - w.started_at >= {STABLE_AFTER} THEN {ended} \
         ELSE w.first_due_at END"
    );
    let is_unstable =
        format!("({is_running} AND w.attempts > 1 AND w.started_at > {now} - {STABLE_AFTER})");
    // An occurrence is not late while its job catches up with another.
    let is_overdue = format!(
        "((NOT {is_retired} AND NOT {is_paused} AND ({is_hung} OR {is_stalled} \
            OR w.kind = 'continuous' AND {is_waiting} AND {down_since} < {late} \
            OR w.kind = 'continuous' AND {is_unstable} AND w.first_due_at < {late} \
            OR w.ordinal IS NOT NULL AND {retry_at} < {late} AND NOT EXISTS (SELECT 1 FROM {} o \
                WHERE o.lease_name = w.lease_name AND o.schedule_id = w.schedule_id \
                AND o.state = 'running' AND o.owner_token = l.owner_token AND {until} > {now})) \
         OR w.required = 1 AND {is_abandoned}) IS TRUE)",
        tables.work()
    );
    // An interrupted attempt is not counted, so every one that has ended and is counted has failed.
    // A new step forgives the earlier ones. So does a request, but that is no sign of recovery.
    let is_failing = format!(
        "CASE WHEN NOT {is_running} THEN w.attempts > 0 AND NOT {is_postponed} \
         WHEN w.kind = 'continuous' OR w.kind = 'plain' AND {} THEN 1 = 0 \
         WHEN w.has_steps = 1 AND w.request_id IS NULL THEN {COUNTED_ATTEMPTS} > 1 \
         ELSE w.attempts > 1 END",
        has_recovered::<P>(now)
    );
    // `run` also starts given-up work. Unless it is required, that clears its cause.
    let is_reopened =
        format!("(w.required = 0 AND {COUNTED_ATTEMPTS} > w.max_attempts AND {is_failing})");
    let is_being_repaired = is_being_repaired::<P>(tables, now);
    let health = format!(
        "CASE WHEN w.retry_at IS NULL THEN {} \
         WHEN w.required = 0 AND {is_retired} \
            THEN CASE WHEN {is_running} THEN {RUNNING} ELSE {OK} END \
         WHEN w.cause = 'not_retried' AND w.required = 1 THEN {OVERDUE} \
         WHEN {is_being_repaired} THEN {FAILING} \
         WHEN w.cause IN ('given_up', 'too_late') OR w.cause IS NOT NULL AND w.required = 1 \
            OR ({is_exhausted} OR {is_reopened}) AND (w.required = 1 OR w.kind <> 'extra') \
            THEN {GIVEN_UP} \
         WHEN {is_overdue} THEN {OVERDUE} WHEN {is_failing} THEN {FAILING} \
         WHEN {is_paused} THEN {PAUSED} WHEN {is_running} THEN {RUNNING} ELSE {OK} END",
        by_lease::<P>(&has_failed::<P>("l.", now), &is_paused, now)
    );
    Work {
        is_delayed: format!("((w.backoff IS NOT NULL AND {retry_at} > {now}) IS TRUE)"),
        is_running,
        is_exhausted,
        is_listed,
        is_hung,
        is_stalled,
        is_overdue,
        outcome,
        retry_at,
        health,
    }
}
