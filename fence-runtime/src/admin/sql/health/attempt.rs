//! What a work row `w` and its lease `l` show about the latest attempt and the next one.
//! [`Phase`](crate::work::plan::phase::Phase) derives the same facts for one row in Rust.

use super::Clock;
use crate::{
    admin::sql::delays,
    db::Dialect,
    work::{
        plan::{continuous::STABLE_AFTER, phase::REPEATED_CRASH_BACKOFFS},
        sql::transitions,
    },
};

/// The attempts since the latest step or request.
pub(super) const COUNTED_ATTEMPTS: &str = "w.attempts - w.forgiven_attempts";
/// The end of the latest attempt, or its start if it has not reported an end.
const STORED_END: &str = "(w.retry_at - COALESCE(w.backoff, 0))";
/// The lease's latest run is the first attempt at the work `o`.
pub(super) const IS_FIRST_RUN: &str =
    "o.state = 'running' AND o.attempts = 1 AND o.owner_token = l.owner_token";

/// The only attempt at `row` was lost. Another run must hold the lease.
pub(super) fn was_lost_once(row: &str) -> String {
    format!(
        "{row}.attempts = 1 AND ({row}.state = 'running' OR SUBSTR({row}.outcome, 1, 4) = 'lost')"
    )
}

/// SQL expressions.
pub(super) struct Attempt {
    pub(super) is_running: String,
    /// The work is open, and no run is working on it.
    pub(super) is_waiting: String,
    pub(super) is_postponed: String,
    /// Its last allowed attempt was lost, and no plan has given it up yet.
    pub(super) is_exhausted: String,
    /// A lost run ends when its lease expires.
    pub(super) ended_at: String,
    /// NULL unless it waits for an attempt.
    pub(super) retry_at: String,
    pub(super) outcome: String,
}

impl Attempt {
    pub(super) fn new(dialect: Dialect, clock: &Clock) -> Self {
        let now = clock.now;
        let until = dialect.micros("l.leased_until");
        let has_lease = format!(
            "w.state IN ('running', 'dismissed') AND w.owner_token = l.owner_token AND {until} > 0"
        );
        let is_running = format!("(({has_lease} AND {until} > {now}) IS TRUE)");
        let is_waiting = format!("(w.state IN ('waiting', 'running') AND NOT {is_running})");
        let is_exhausted =
            format!("({is_waiting} AND ({COUNTED_ATTEMPTS} >= w.max_attempts) IS TRUE)");
        let has_expired = format!("{has_lease} AND {until} > {STORED_END}");
        let ended_at = format!("CASE WHEN {has_expired} THEN {until} ELSE {STORED_END} END");
        let outcome = format!(
            "CASE WHEN w.state <> 'running' OR {is_running} THEN w.outcome \
             WHEN {until} = 0 AND (l.owner_token = w.owner_token \
                OR (l.owner_token = '' AND l.outcome IN ('revoked', 'superseded'))) \
             THEN COALESCE({}, 'lost') ELSE 'lost' END",
            dialect.bytewise("l.outcome")
        );
        let due_at = format!(
            "CASE WHEN {has_expired} THEN {} \
             WHEN {COUNTED_ATTEMPTS} <= 1 AND {outcome} = 'lost' THEN {STORED_END} \
             ELSE w.retry_at END",
            retry_after_loss(&until)
        );
        let retry_at = format!(
            "CASE WHEN {is_waiting} AND NOT {is_exhausted} AND w.retry_at IS NOT NULL \
             THEN {} END",
            delays::after_wait(clock, &due_at)
        );
        let is_postponed = transitions::is_postponed("w.");
        Self { is_running, is_waiting, is_postponed, is_exhausted, ended_at, retry_at, outcome }
    }
}

/// As the function of that name in [`phase`](crate::work::plan::phase).
fn retry_after_loss(expiry: &str) -> String {
    let slowed = format!("{STORED_END} + {REPEATED_CRASH_BACKOFFS} * w.backoff");
    format!(
        "CASE WHEN w.kind = 'occurrence' AND w.attempts = 1 AND l.outcome = 'lost' \
                AND {slowed} > {expiry} THEN {slowed} \
            WHEN {COUNTED_ATTEMPTS} <= 1 THEN {expiry} \
            WHEN w.kind = 'continuous' AND {expiry} - {STORED_END} < {STABLE_AFTER} \
                THEN {expiry} + COALESCE(w.backoff, 0) \
            WHEN w.kind <> 'continuous' AND w.retry_at > {expiry} THEN w.retry_at \
            ELSE {expiry} END"
    )
}
