//! The rules of [`Health`], as SQL over a lease row `l` and a state row `s`.
//!
//! They use only stored times and the database's clock, so they hold when no replica is running.

use super::{Row, Sql, Tables, invalid, join};
use crate::{
    backend::unfinished::is_required_work,
    model::{
        pauses::Pauses,
        status_names::{Health, Obstacle},
    },
    plan::{
        ALIAS, BOUNDED, CONTINUOUS, DIRECT, INVALID, RETIRED, RULES, STABLE_AFTER, unit::SCHEDULED,
    },
};

/// The moment that a report describes.
#[derive(Clone)]
pub(crate) struct Clock {
    pub(crate) now: i64,
    pub(crate) overdue_before: i64,
    /// A scheduled run without `max_runtime` that started before this counts as hung.
    pub(crate) hung_before: i64,
    pub(crate) has_schedules: bool,
    pub(crate) pauses: Pauses,
}

const GIVEN_UP: u8 = Health::GivenUp as u8;
pub(super) const OVERDUE: u8 = Health::Overdue as u8;
pub(super) const FAILING: u8 = Health::Failing as u8;
const PAUSED: u8 = Health::Paused as u8;
const RUNNING: u8 = Health::Running as u8;
pub(super) const OK: u8 = Health::Ok as u8;

pub(super) const IS_RETIRED: &str = "(s.unit = 'schedule' AND s.next_at IS NULL)";
/// Any other row only numbers the runs in the history, and must change no health.
const IS_TRACKED: &str =
    "(s.unit = 'schedule' OR s.retry_at IS NOT NULL OR s.given_up IS NOT NULL)";

/// Leaves out work that was dismissed, or that an older release has completed. Both keep their rows
/// for a while.
pub(super) fn is_listed(tables: &Tables) -> String {
    format!(
        "(s.unit = 'schedule' OR (COALESCE(s.outcome, '') <> 'retired' \
         AND ({IS_TRACKED} OR s.owner_token = l.owner_token) \
         AND (s.unit LIKE 'request/%' OR (SELECT 1 FROM {} d \
            WHERE d.lease_name = s.lease_name AND d.work_key = s.work_key) IS NULL)))",
        tables.done()
    )
}

pub(super) fn decode<P: Sql>(row: &Row<P>) -> Result<Health, sqlx::Error> {
    let rank = row.int("health")?;
    Health::ALL.iter().copied().find(|it| *it as i64 == rank).ok_or_else(|| invalid("health"))
}

/// The latest finished run of the lease row `l` failed or was lost, and was not dismissed.
pub(super) fn has_failed<P: Sql>(l: &str, now: i64) -> String {
    format!(
        "({l}outcome NOT IN ('succeeded', 'dropped', 'revoked', 'superseded', 'retired') \
         OR ({} BETWEEN 1 AND {now} \
            AND ({l}outcome = 'retired' AND {l}ended_at = {l}leased_until) IS NOT TRUE))",
        P::micros(&format!("{l}leased_until"))
    )
}

/// The health of `l` itself. A state row reports the failures of its own runs. One that has changed
/// since the latest run ended is taken to cover that run: an acquire that starts nothing replaces
/// the owner, and a request's row is deleted.
pub(super) fn of_lease<P: Sql>(tables: &Tables, clock: &Clock) -> String {
    let mut failing = has_failed::<P>("l.", clock.now);
    if clock.has_schedules {
        let (until, ended) = (P::micros("l.leased_until"), P::micros("l.ended_at"));
        failing += &format!(
            " AND NOT EXISTS (SELECT 1 FROM {} s WHERE s.lease_name = l.lease_name \
             AND {IS_TRACKED} AND (s.owner_token = l.owner_token OR s.updated_at >= \
                CASE WHEN {until} BETWEEN 1 AND {} THEN {until} ELSE {ended} END))",
            tables.state(),
            clock.now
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

/// Whether the job of `s` is paused as a whole.
pub(super) fn is_job_paused<P: Sql>(clock: &Clock) -> String {
    has_pause::<P>(clock, "s.job")
}

fn has_pause<P: Sql>(Clock { pauses, .. }: &Clock, job: &str) -> String {
    match pauses.of_all() {
        Some(_) => "1 = 1".to_owned(),
        None if pauses.is_empty() => "1 = 0".to_owned(),
        None => format!("{job} IN ({})", join(pauses.iter().map(|(job, _)| P::key(job)))),
    }
}

pub(super) fn is_paused<P: Sql>(clock: &Clock) -> String {
    format!("(l.paused IS NOT NULL OR {})", is_job_paused::<P>(clock))
}

/// The job that retries the work of `s`. If its own is retired, that is the lease's job with the
/// same schedule, which the planner takes for its new name, or else the one that has continued it.
pub(super) fn heir<P: Sql>(tables: &Tables) -> String {
    let [retired, alias] = [RETIRED, &format!("{ALIAS}# @\n")].map(|it| P::key(&format!("%{it}%")));
    let alias = format!("REPLACE(REPLACE({alias}, '#', {}), '@', o.schedule)", P::hex_of("o.job"));
    format!(
        "COALESCE((SELECT COALESCE(MIN(CASE WHEN n.schedule = o.schedule THEN n.job END), \
            MIN(n.job)) FROM {0} o, {0} n \
         WHERE o.lease_name = s.lease_name AND o.job = s.job AND o.unit = 'schedule' \
            AND o.next_at IS NULL AND n.lease_name = s.lease_name AND n.unit = 'schedule' \
            AND n.next_at IS NOT NULL AND (n.schedule = o.schedule \
                OR o.checkpoint LIKE {retired} AND n.checkpoint LIKE {alias})), s.job)",
        tables.state()
    )
}

/// The [`Obstacle`] for requests to this job on the lease of `s`, or -1. `s` can be a request.
pub(super) fn obstacle<P: Sql>(tables: &Tables, clock: &Clock, job: &str) -> String {
    use Obstacle::{NoScheduler, Paused, Rejected, Retired};
    let [retired, rejected, direct, paused] =
        [Retired, Rejected, NoScheduler, Paused].map(|it| it as u8);
    format!(
        "COALESCE((SELECT CASE WHEN t.next_at IS NULL THEN {retired} \
            WHEN t.schedule LIKE '{INVALID}%' THEN {rejected} \
            WHEN t.checkpoint LIKE {} THEN {direct} \
            WHEN l.paused IS NOT NULL OR {} THEN {paused} ELSE -1 END \
         FROM {} t WHERE t.lease_name = s.lease_name AND t.job = {job} AND t.unit = 'schedule'), \
         {retired})",
        P::key(&format!("%{DIRECT}%")),
        has_pause::<P>(clock, "t.job"),
        tables.state()
    )
}

/// The same for the work of the state row `s`, which may be `once` work.
pub(super) fn work_obstacle<P: Sql>(tables: &Tables, clock: &Clock, job: &str) -> String {
    let [once, paused] = [Obstacle::Once, Obstacle::Paused].map(|it| it as u8);
    format!(
        "CASE WHEN s.unit NOT LIKE 'work/%' THEN {} \
         WHEN COALESCE(s.skipped, '') <> '{SCHEDULED}' THEN {once} \
         WHEN {} THEN {paused} ELSE -1 END",
        obstacle::<P>(tables, clock, job),
        is_paused::<P>(clock)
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

/// A cheap test that passes every state row that is given up, overdue or failing, or whose job is
/// paused.
pub(super) fn is_notable_job<P: Sql>(clock: &Clock) -> String {
    format!(
        "(s.given_up IS NOT NULL OR s.backlog > 0 OR s.next_at < {} OR s.outcome <> 'succeeded' \
         OR (s.outcome IS NULL AND s.attempts > 0) OR s.schedule LIKE '{INVALID}%' OR {})",
        clock.overdue_before,
        is_job_paused::<P>(clock)
    )
}

/// Expressions about `s`, left-joined with `l`.
pub(super) struct Job {
    pub(super) is_running: String,
    pub(super) is_hung: String,
    /// Also if its health is `GivenUp`.
    pub(super) is_overdue: String,
    pub(super) has_failed: String,
    pub(super) is_exhausted: String,
    pub(super) outcome: String,
    pub(super) retry_at: String,
    pub(super) health: String,
}

pub(super) fn of_job<P: Sql>(clock: &Clock) -> Job {
    let (&Clock { now, overdue_before, hung_before, .. }, is_paused) =
        (clock, is_paused::<P>(clock));
    let (until, acquired) = (P::micros("l.leased_until"), P::micros("l.acquired_at"));
    let is_open = "s.outcome IS NULL AND l.owner_token = s.owner_token";
    let is_running = format!("(({is_open} AND {until} > {now}) IS TRUE)");
    let outcome = format!(
        "CASE WHEN s.outcome IS NOT NULL OR s.attempts = 0 OR {is_running} THEN s.outcome \
         WHEN {until} = 0 AND (l.owner_token = s.owner_token \
            OR (l.owner_token = '' AND l.outcome IN ('revoked', 'superseded'))) \
         THEN COALESCE({}, 'lost') ELSE 'lost' END",
        P::bytewise("l.outcome")
    );
    // An interrupted attempt is not counted, so every one that is counted has failed.
    let has_failed = format!("(s.attempts > 0 AND {outcome} NOT IN ('succeeded', 'retired'))");
    let is_exhausted = format!("(s.attempts >= s.max_attempts AND {has_failed})");
    // A shutdown gives the attempt back, but the work is still due.
    let retry_at = format!(
        "CASE WHEN s.attempts >= s.max_attempts THEN NULL \
         WHEN {has_failed} OR s.outcome = 'dropped' \
            OR (s.unit <> 'schedule' AND s.outcome <> 'retired') THEN \
            CASE WHEN {is_open} AND {until} > 0 THEN {until} + s.backoff ELSE s.retry_at END END"
    );
    let lacks =
        |line: &str| format!("(s.checkpoint LIKE {}) IS NOT TRUE", P::key(&format!("%{line}%")));
    let is_continuous = format!("((s.schedule = '{CONTINUOUS}') IS TRUE)");
    let is_hung = format!(
        "((s.unit = 'schedule' OR COALESCE(s.skipped, '') = '{SCHEDULED}') AND {is_running} \
         AND {acquired} < {hung_before} AND {} AND NOT {is_continuous})",
        lacks(BOUNDED)
    );
    // Release 549b891 leaves `next_at` in the past while a job catches up.
    let is_catching_up =
        format!("({is_running} AND {acquired} >= {overdue_before} AND {})", lacks(RULES));
    // A continuous job is down since its latest run ended, or since its series of failures began.
    let ended =
        format!("CASE WHEN {is_open} AND {until} > 0 THEN {until} ELSE s.retry_at - s.backoff END");
    let was_up = format!(
        "({ended} >= {overdue_before} AND (s.backoff = 0 OR s.outcome = 'succeeded' \
         OR {ended} - s.settled_at >= {STABLE_AFTER})) IS TRUE"
    );
    let is_late = format!(
        "CASE WHEN {is_continuous} THEN s.next_at < {overdue_before} AND NOT {is_running} \
            AND NOT ({was_up}) \
         ELSE (s.next_at < {overdue_before} OR {retry_at} < {overdue_before}) \
            AND NOT {is_catching_up} END"
    );
    let is_retrying = format!(
        "(s.attempts > 1 AND {is_running} AND NOT {is_continuous} \
         AND NOT (s.unit = 'work/' AND {}))",
        has_recovered::<P>(now)
    );
    let is_overdue = format!(
        "((s.unit = 'schedule' AND s.next_at IS NOT NULL OR {}) AND NOT {is_paused} \
         AND ({is_late} OR {is_hung}))",
        is_required_work("s.")
    );
    let health = format!(
        "CASE WHEN NOT {IS_TRACKED} THEN {} \
         WHEN {IS_RETIRED} THEN CASE WHEN {is_running} THEN {RUNNING} ELSE {OK} END \
         WHEN s.given_up IS NOT NULL OR {is_exhausted} THEN {GIVEN_UP} \
         WHEN {is_overdue} THEN {OVERDUE} \
         WHEN s.backlog > 0 OR {has_failed} OR {is_retrying} \
            OR s.schedule LIKE '{INVALID}%' THEN {FAILING} \
         WHEN {is_paused} THEN {PAUSED} WHEN {is_running} THEN {RUNNING} ELSE {OK} END",
        by_lease::<P>(&self::has_failed::<P>("l.", now), &is_paused, now)
    );
    Job { is_running, is_hung, is_overdue, has_failed, is_exhausted, outcome, retry_at, health }
}
