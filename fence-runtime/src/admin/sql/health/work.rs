//! The health of a work row `w`, with a function for each cause.

use super::{
    Clock, FAILING, GIVEN_UP, IS_RETIRED, OK, OVERDUE, PAUSED, RUNNING,
    attempt::{Attempt, COUNTED_ATTEMPTS, IS_FIRST_RUN, was_lost_once},
    is_paused,
    leases::{by_lease, has_failed, has_recovered, is_stuck, lease_of},
};
use crate::{
    admin::sql::{by_key, delays, look_up, steps},
    base::model::{micros::micros, retry::Retry},
    db::{Dialect, Tables},
    work::plan::continuous::STABLE_AFTER,
};

/// `w` with its lease, its schedule and that schedule's delay, to follow `FROM`.
pub(crate) fn work(tables: &Tables, clock: &Clock) -> String {
    let of_schedule = "s.lease_name = w.lease_name AND s.schedule_id = w.schedule_id";
    format!(
        "{} w{}{}{}",
        tables.work(),
        lease_of(tables, "w"),
        look_up(tables.dialect, tables.schedules(), "s", "*", of_schedule),
        delays::join(tables, clock)
    )
}

/// A completion record wins over a work row, but does not close a whole range.
///
/// This holds for almost every row. Without the `CASE`, PostgreSQL expects it to hold for one in
/// 200, and chooses joins that take quadratic time.
pub(crate) fn is_not_done(tables: &Tables) -> String {
    format!(
        "CASE WHEN (SELECT 1 FROM {} d WHERE d.lease_name = w.lease_name \
            AND d.work_key = w.completion_key AND w.units <= 1) IS NULL THEN 1 = 1 ELSE 1 = 0 END",
        tables.done()
    )
}

/// Whether reports show `w`. A row that only numbers runs for the history is shown while its run is
/// the lease's latest.
pub(crate) fn is_shown(tables: &Tables) -> String {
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

/// Expressions about a `w` that [`is_shown`], in the tables of [`work`].
pub(crate) struct Work {
    pub(crate) is_running: String,
    /// Its last allowed attempt was lost, and no plan has given it up yet.
    pub(crate) is_exhausted: String,
    /// It is unfinished work.
    pub(crate) is_listed: String,
    /// Its backoff or its postponement has not ended yet.
    pub(crate) is_delayed: String,
    /// It is failing work that a bulk retry selects. It may be running, or due already.
    pub(crate) is_retriable: String,
    pub(crate) is_hung: String,
    /// It has been failing or postponed for too long without progress.
    pub(crate) is_stalled: String,
    /// Also if its health is `GivenUp`.
    pub(crate) is_overdue: String,
    pub(crate) outcome: String,
    /// As `outcome`, which the start of a retry clears. The lease has its latest one meanwhile.
    pub(crate) last_error: String,
    /// NULL unless it waits for an attempt.
    pub(crate) retry_at: String,
    pub(crate) health: String,
}

pub(crate) fn of_work(tables: &Tables, clock: &Clock) -> Work {
    let dialect = tables.dialect;
    let attempt = Attempt::new(dialect, clock);
    let Attempt { retry_at, .. } = &attempt;
    Work {
        is_delayed: format!("((w.backoff IS NOT NULL AND {retry_at} > {}) IS TRUE)", clock.now),
        is_listed: is_listed(tables, clock, &attempt),
        is_retriable: is_retriable(tables, clock, &attempt),
        is_hung: is_hung(dialect, clock, &attempt),
        is_stalled: is_stalled(tables, clock, &attempt),
        is_overdue: is_overdue(tables, clock, &attempt),
        health: health(tables, clock, &attempt),
        last_error: last_error(dialect, clock, &attempt),
        is_running: attempt.is_running,
        is_exhausted: attempt.is_exhausted,
        outcome: attempt.outcome,
        retry_at: attempt.retry_at,
    }
}

fn last_error(dialect: Dialect, clock: &Clock, attempt: &Attempt) -> String {
    let Attempt { is_running, outcome, .. } = attempt;
    format!(
        "CASE WHEN w.state <> 'running' THEN w.outcome WHEN NOT {is_running} THEN {outcome} \
         WHEN {} THEN {} END",
        is_failing(dialect, clock, attempt),
        dialect.bytewise("l.outcome")
    )
}

/// A row without `retry_at` only numbers runs for the history, so it has its lease's health.
fn health(tables: &Tables, clock: &Clock, attempt: &Attempt) -> String {
    let dialect = tables.dialect;
    let is_running = &attempt.is_running;
    let is_paused = is_paused(tables, clock, "w");
    let of_lease = by_lease(dialect, &has_failed(dialect, "l.", clock.now), &is_paused, clock.now);
    let is_being_repaired = is_being_repaired(tables, clock.now);
    let is_given_up = is_given_up(dialect, clock, attempt);
    let is_overdue = is_overdue(tables, clock, attempt);
    let is_failing = is_failing(dialect, clock, attempt);
    format!(
        "CASE WHEN w.retry_at IS NULL THEN {of_lease} \
         WHEN w.required = 0 AND {IS_RETIRED} \
            THEN CASE WHEN {is_running} THEN {RUNNING} ELSE {OK} END \
         WHEN w.cause = 'not_retried' AND w.required = 1 THEN {OVERDUE} \
         WHEN {is_being_repaired} THEN {FAILING} \
         WHEN {is_given_up} THEN {GIVEN_UP} \
         WHEN {is_overdue} THEN {OVERDUE} \
         WHEN {is_failing} THEN {FAILING} \
         WHEN {is_paused} THEN {PAUSED} \
         WHEN {is_running} THEN {RUNNING} ELSE {OK} END"
    )
}

fn is_listed(tables: &Tables, clock: &Clock, attempt: &Attempt) -> String {
    let is_exhausted = &attempt.is_exhausted;
    let is_abandoned = is_abandoned(tables, clock, attempt);
    format!("(w.required = 1 AND (w.cause IS NOT NULL OR {is_exhausted} OR {is_abandoned}))")
}

/// A request forgives attempts, so a script that repeats `retry --all` would keep work with
/// `max_attempts` from being given up. Such work is selected only while it fails the check anyway.
fn is_retriable(tables: &Tables, clock: &Clock, attempt: &Attempt) -> String {
    let is_failing = is_failing(tables.dialect, clock, attempt);
    let is_listed = is_listed(tables, clock, attempt);
    let is_overdue = is_overdue(tables, clock, attempt);
    let is_paused = is_paused(tables, clock, "w");
    let has_scheduler = format!(
        "CASE WHEN w.schedule_id IS NULL THEN w.has_scheduler = 1 \
         ELSE s.has_scheduler = 1 AND NOT {IS_RETIRED} END"
    );
    let is_job_late = format!(
        "(w.ordinal IS NOT NULL AND s.overdue_at < {} AND NOT {is_paused})",
        clock.overdue_before
    );
    format!(
        "(CASE WHEN w.cause IS NULL AND w.state IN ('waiting', 'running') AND w.required = 1 \
            AND w.retry_at IS NOT NULL AND w.kind IN ('once', 'occurrence', 'extra') \
         THEN {has_scheduler} AND {is_failing} AND NOT {is_listed} \
            AND (w.max_attempts IS NULL OR {is_overdue} OR {is_job_late}) END IS TRUE)"
    )
}

fn is_given_up(dialect: Dialect, clock: &Clock, attempt: &Attempt) -> String {
    let is_exhausted = &attempt.is_exhausted;
    let is_failing = is_failing(dialect, clock, attempt);
    // `run` also starts given-up work. Unless it is required, that clears its cause.
    let is_reopened =
        format!("(w.required = 0 AND {COUNTED_ATTEMPTS} > w.max_attempts AND {is_failing})");
    format!(
        "(w.cause IN ('given_up', 'too_late') OR w.cause IS NOT NULL AND w.required = 1 \
         OR ({is_exhausted} OR {is_reopened}) AND (w.required = 1 OR w.kind <> 'extra'))"
    )
}

/// No cause applies to work that is no longer tried. After an incident that is most of the work, so
/// its state is tested first.
fn is_overdue(tables: &Tables, clock: &Clock, attempt: &Attempt) -> String {
    let is_paused = is_paused(tables, clock, "w");
    let is_hung = is_hung(tables.dialect, clock, attempt);
    let is_stalled = is_stalled(tables, clock, attempt);
    let is_down = is_down(clock, attempt);
    let is_retry_late = is_retry_late(tables, clock, attempt);
    let is_abandoned = is_abandoned(tables, clock, attempt);
    let is_running = &attempt.is_running;
    let is_stuck = is_stuck(tables.dialect, clock.now);
    format!(
        "(w.state NOT IN ('unfinished', 'dropped') \
         AND (({IS_RETIRED}) IS NOT TRUE AND NOT {is_paused} \
                AND ({is_hung} OR {is_stalled} OR {is_down} OR {is_retry_late}) \
            OR w.required = 1 AND {is_abandoned} OR {is_running} AND {is_stuck}) IS TRUE)"
    )
}

/// An active schedule lists its own occurrences. Nothing may come back for other work.
fn is_abandoned(tables: &Tables, clock: &Clock, attempt: &Attempt) -> String {
    let retry_at = &attempt.retry_at;
    let late = clock.overdue_before;
    let is_paused = is_paused(tables, clock, "w");
    // A pause explains why a scheduler's item is not retried, or why an interrupted run is not.
    let is_held_up = format!("({is_paused} AND (w.has_scheduler = 1 OR w.backoff IS NULL))");
    format!(
        "((w.ordinal IS NULL AND NOT {is_held_up} OR ({IS_RETIRED}) IS TRUE) \
         AND ({retry_at} < {late}) IS TRUE)"
    )
}

fn is_hung(dialect: Dialect, clock: &Clock, Attempt { is_running, .. }: &Attempt) -> String {
    format!(
        "({is_running} AND {} < {} AND (w.kind = 'once' AND w.has_scheduler = 1 \
            OR w.kind = 'occurrence' AND s.has_max_runtime = 0))",
        dialect.micros("l.acquired_at"),
        clock.hung_before
    )
}

/// The causes that a report calls "never finishing".
fn is_stalled(tables: &Tables, clock: &Clock, attempt: &Attempt) -> String {
    format!(
        "(({} OR {} OR {}) IS TRUE)",
        has_passed_deadline(clock, attempt),
        keeps_being_postponed(clock, attempt),
        period_keeps_failing(tables, clock, attempt)
    )
}

/// What was late when `w` last changed. Time in a run or a postponement does not count until the
/// next attempt starts or ends.
fn late_at_last_change(clock: &Clock) -> String {
    format!("w.updated_at - {}", clock.now - clock.overdue_before)
}

/// `once` work has had no new step by its deadline, which is stored in `first_due_at`. Work with a
/// cause is listed as unfinished, and its retry may come long after that deadline.
fn has_passed_deadline(clock: &Clock, attempt: &Attempt) -> String {
    let Attempt { is_running, is_postponed, .. } = attempt;
    format!(
        "(w.kind = 'once' AND w.state IN ('waiting', 'running') AND w.cause IS NULL \
            AND w.first_due_at < CASE WHEN {is_running} OR {is_postponed} THEN {} ELSE {} END)",
        late_at_last_change(clock),
        clock.overdue_before
    )
}

/// A period was postponed again after the next one was due. No later occurrence is due for a rerun
/// or an extra run, so those have the limit of `once` work.
fn keeps_being_postponed(clock: &Clock, Attempt { is_postponed, .. }: &Attempt) -> String {
    let late = late_at_last_change(clock);
    let delay = delays::length(clock);
    let request_limit = micros(Retry::default().longest_delay());
    format!(
        "({is_postponed} AND (w.ordinal IS NOT NULL AND w.next_due_at < {late} - {delay} \
            OR w.schedule_id IS NOT NULL AND w.ordinal IS NULL AND w.request_id IS NOT NULL \
                AND w.requested_at + {request_limit} < {late}))"
    )
}

/// `w` is a period that nothing would give up before the next one is due, which can take a month.
/// With the default backoff, its eighth attempt fails about an hour after the first.
///
/// The time of the first failure is not stored. So that quick retries after a late start stay
/// quiet, the backoff serves as an estimate of it. Under `run` or `repeat`, a job may have none.
///
/// A request must not end the page, although it forgives attempts and restarts the backoff. A new
/// step forgives them too, and the row does not show which of the two has done so.
fn period_keeps_failing(tables: &Tables, clock: &Clock, attempt: &Attempt) -> String {
    const FAILURES: i64 = 8;
    let due_before = clock.overdue_before.saturating_sub(micros(Retry::default().longest_delay()));
    let grace_period = clock.now - clock.overdue_before;
    let delay = delays::length(clock);
    let Attempt { is_running, is_postponed, .. } = attempt;
    let ended = format!("w.attempts - CASE WHEN {is_running} THEN 1 ELSE 0 END");
    // `1.0` keeps the product from overflowing.
    let have_lasted = |failures: &str| {
        format!(
            "{failures} >= {FAILURES} AND (COALESCE(w.backoff, 0) = 0 \
                OR ({failures} - 1.0) * w.backoff >= {grace_period})"
        )
    };
    format!(
        "CASE WHEN w.ordinal IS NOT NULL AND w.max_attempts IS NULL \
            AND w.state IN ('waiting', 'running') AND NOT {is_postponed} \
            AND w.attempts >= {FAILURES} AND w.period_end + {delay} < {due_before} \
         THEN CASE WHEN {} IS NOT NULL THEN {} \
            ELSE w.forgiven_attempts >= {FAILURES} OR {} END END",
        steps::latest_time(tables),
        have_lasted(&format!("{ended} - w.forgiven_attempts")),
        have_lasted(&ended)
    )
}

/// A continuous job is down since its latest run ended, or since its series of failures began.
fn is_down(clock: &Clock, attempt: &Attempt) -> String {
    let Attempt { is_running, is_waiting, is_postponed, ended_at, .. } = attempt;
    let &Clock { now, overdue_before: late, .. } = clock;
    let down_since = format!(
        "CASE WHEN {is_postponed} THEN w.retry_at \
         WHEN w.backoff IS NULL OR {ended_at} - w.started_at >= {STABLE_AFTER} THEN {ended_at} \
         ELSE w.first_due_at END"
    );
    let is_unstable =
        format!("({is_running} AND w.attempts > 1 AND w.started_at > {now} - {STABLE_AFTER})");
    format!(
        "(w.kind = 'continuous' AND ({is_waiting} AND {down_since} < {late} \
            OR {is_unstable} AND w.first_due_at < {late}))"
    )
}

/// An occurrence is not late while its job catches up with another.
fn is_retry_late(tables: &Tables, clock: &Clock, attempt: &Attempt) -> String {
    let retry_at = &attempt.retry_at;
    let &Clock { now, overdue_before: late, .. } = clock;
    let is_held = format!("{} > {now}", tables.dialect.micros("l.leased_until"));
    // The server computes this list once. A search of the lease's rows for each of its waiting
    // periods would take quadratic time.
    let runs_another = format!(
        "(((w.lease_name, w.schedule_id, {}) IN (SELECT * FROM \
            (SELECT DISTINCT o.lease_name, o.schedule_id, o.owner_token FROM {} o \
                WHERE o.state = 'running' AND o.schedule_id IS NOT NULL) o)) IS TRUE)",
        tables.dialect.bytewise("l.owner_token"),
        tables.work()
    );
    format!(
        "CASE WHEN w.ordinal IS NOT NULL AND {retry_at} < {late} \
         THEN CASE WHEN {is_held} THEN NOT {runs_another} ELSE 1 = 1 END END"
    )
}

/// An interrupted attempt is not counted, so every one that has ended and is counted has failed.
/// A new step forgives the earlier ones. So does a request, but that is no sign of recovery.
fn is_failing(dialect: Dialect, clock: &Clock, attempt: &Attempt) -> String {
    let Attempt { is_running, is_postponed, .. } = attempt;
    format!(
        "CASE WHEN NOT {is_running} THEN w.attempts > 0 AND NOT {is_postponed} \
         WHEN w.kind = 'continuous' OR w.kind = 'plain' AND {} THEN 1 = 0 \
         WHEN w.has_steps = 1 AND w.request_id IS NULL THEN {COUNTED_ATTEMPTS} > 1 \
         ELSE w.attempts > 1 END",
        has_recovered(dialect, clock.now)
    )
}

/// `w` was dropped after one lost run, which is its job's only failure, and the next run is under
/// way.
///
/// An earlier failure still has its row if the start of that run has dropped `w`. Work without
/// attempts left is dropped sooner, so then only the time of the latest success rules one out.
fn is_being_repaired(tables: &Tables, now: i64) -> String {
    let other = format!(
        "SELECT 1 FROM {} WHERE o.lease_name = w.lease_name AND o.schedule_id = w.schedule_id \
         AND o.work_key <> w.work_key",
        by_key(tables.dialect, tables.work(), "o")
    );
    format!(
        "CASE WHEN w.state = 'dropped' AND {} AND {} > {now} \
         THEN EXISTS ({other} AND {IS_FIRST_RUN}) AND (s.succeeded_at >= w.period_start \
            OR w.cause = 'given_up' AND (w.attempts >= w.max_attempts) IS NOT TRUE \
            AND NOT EXISTS ({other} AND o.state = 'dropped' AND o.cause IS NOT NULL)) END",
        was_lost_once("w"),
        tables.dialect.micros("l.leased_until")
    )
}
