//! What the transactions that acquire and release a lease add for a run's [`Attempt`].
//!
//! They lock the lease row first, then the state row, then history rows.

use std::{sync::atomic::Ordering::Relaxed, time::Duration};

use sqlx::{Column, Row};

use crate::backend::{
    Bulk, Claim, Conn, Identity, Tables,
    bulk::{Wanted, int, key, list, wanted_rows},
    run_outcome::{DROPPED, LOST, REVOKED, SUCCEEDED, SUPERSEDED},
    sql::RowOf,
    state::{KEY, SAME_KEY, UPDATE, is_row, key_values, record_skips, touch, update_values},
};
use crate::plan::{
    attempt::Attempt,
    snapshot::{SCHEDULE, StateKey},
};

/// A lease that a claim with an attempt holds.
#[derive(Debug)]
pub(crate) struct Counted {
    /// The claim's index.
    pub(crate) place: usize,
    pub(crate) token: i64,
    pub(crate) remaining: Duration,
    /// `None`: the plan was outdated, so the job must not start.
    pub(crate) attempt: Option<i64>,
}

/// Acquires released leases and counts their attempts, in one round trip.
pub(crate) async fn acquire_all<P: Bulk>(
    conn: &mut Conn<P>,
    tables: &Tables,
    wanted: &[Wanted],
    holder: &str,
) -> Result<Vec<Counted>, sqlx::Error> {
    let claims: Vec<(&Claim, &Attempt)> =
        wanted.iter().filter_map(|it| Some((&it.claim, it.claim.attempt.as_deref()?))).collect();
    let mut statements = vec![P::acquire_released(tables, &wanted_rows::<P>(wanted), holder)];
    statements.extend(count::<P>(tables, &claims, holder));
    take_counted::<P>(&mut P::write(conn, &statements).await?)
}

/// Follows the statements that acquire one lease. Each part starts with a semicolon.
pub(crate) fn after_acquire<P: Bulk>(tables: &Tables, claim: &Claim, holder: &str) -> String {
    let Some(attempt) = claim.attempt.as_deref() else { return String::new() };
    let mut statements = count::<P>(tables, &[(claim, attempt)], holder);
    if attempt.history.is_some() {
        let (lease, owner) = (P::key(claim.name.as_str()), claim.owner);
        let ours = format!(
            "FROM {} l WHERE l.lease_name = {lease} AND l.owner_token = '{owner}'",
            tables.leases()
        );
        let lost = format!("{ours} AND l.outcome IN ('{LOST}', '{REVOKED}', '{SUPERSEDED}')");
        // A revocation uses up a token between the two runs.
        statements.push(format!(
            "UPDATE {} SET outcome = COALESCE((SELECT l.outcome {lost}), '{LOST}'), \
                ended_at = (SELECT {} {lost}) WHERE lease_name = {lease} AND outcome IS NULL \
                AND fence_token >= (SELECT l.fence_token - 2 {ours}) \
                AND fence_token < (SELECT l.fence_token {ours})",
            tables.history(),
            P::micros("l.ended_at")
        ));
    }
    appended(&statements)
}

pub(crate) fn appended(statements: &[String]) -> String {
    statements.iter().flat_map(|statement| ["; ", statement]).collect()
}

/// Stores the attempt of each claim that holds its lease and whose plan is current. Repeating it
/// with the same owner token changes nothing.
fn count<P: Bulk>(tables: &Tables, claims: &[(&Claim, &Attempt)], holder: &str) -> Vec<String> {
    let (state, now) = (tables.state(), P::NOW);
    let joins = format!(
        "JOIN {} l ON l.lease_name = w.lease_name AND l.owner_token = w.owner_token \
         LEFT JOIN {state} s ON {SAME_KEY}",
        tables.leases()
    );
    let rows = |columns: &str, values: &dyn Fn(usize, &Attempt) -> Vec<String>| {
        let rows = claims.iter().enumerate().map(|(place, (claim, attempt))| {
            let run = vec![P::key(&claim.owner.to_string()), key::<P>(attempt.work_key.as_deref())];
            [key_values::<P>(&attempt.state), run, values(place, attempt)].concat()
        });
        format!("{} {joins}", P::values(&format!("{KEY}, owner_token, work_key, {columns}"), rows))
    };
    let columns = format!("{UPDATE}, done_key, revision, attempts, max_attempts, backoff");
    let planned = rows(&columns, &|_, attempt| {
        let plan = attempt.planned.as_ref();
        let mut values = update_values::<P>(&attempt.update);
        values.extend([
            key::<P>(attempt.done_key.as_deref()),
            key::<P>(plan.map(|plan| &*plan.revision)),
            int(plan.map(|plan| plan.number)),
            int(plan.and_then(|plan| plan.max_attempts)),
            int(plan.and_then(|plan| plan.backoff.as_micros().try_into().ok())),
        ]);
        values
    });
    let copied = format!("{UPDATE}, owner_token, work_key, max_attempts");
    let mut select = format!(
        "SELECT w.lease_name, w.job, w.unit, {}, w.owner_token AS revision, {now} AS updated_at, \
            COALESCE(w.attempts, s.attempts + 1, 1) AS attempts, \
            COALESCE(w.backoff, 0) AS backoff, {now} + w.backoff AS retry_at, NULL AS outcome \
         FROM {planned} WHERE COALESCE(s.owner_token, '') <> w.owner_token \
            AND (w.revision IS NULL OR w.revision = COALESCE(s.revision, '')) \
            AND (SELECT 1 FROM {} d \
                WHERE d.lease_name = w.lease_name AND d.work_key = w.done_key) IS NULL",
        list(copied.split(", ").map(|column| format!("w.{column}"))),
        tables.done()
    );
    if let [(_, Attempt { request: Some(request), .. })] = claims {
        let (requests, id) = (tables.requests(), P::key(&request.id));
        select += &format!(" AND EXISTS (SELECT 1 FROM {requests} WHERE id = {id})");
    }
    let columns = format!("{copied}, revision, updated_at, attempts, backoff, retry_at, outcome");
    let mut statements = vec![P::upsert(&state, KEY, &columns, &select)];

    let is_counted =
        "s.owner_token = w.owner_token AND COALESCE(s.work_key, '') = COALESCE(w.work_key, '')";
    let history = claims.first().and_then(|(_, attempt)| attempt.history);
    if let Some(kept) = history {
        let runs = rows("request_id, previous_at, due_at, next_at", &|_, attempt| {
            let times = [0, 1, 2].map(|at| int(attempt.times.map(|times| times[at])));
            let request = key::<P>(attempt.request.as_ref().map(|request| &*request.id));
            [request].into_iter().chain(times).collect()
        });
        let select = format!(
            "SELECT w.lease_name, l.fence_token, w.owner_token, w.job, w.work_key, s.attempts, \
                l.holder, w.request_id, w.previous_at, w.due_at, w.next_at, {now}, {now} + {} \
             FROM {runs} WHERE {is_counted}",
            kept.as_micros()
        );
        let columns = "lease_name, fence_token, id, job, work_key, attempt, holder, request_id, \
                       previous_at, due_at, next_at, started_at, kept_until";
        statements.push(P::insert_new(&tables.history(), columns, &select));
    }
    statements.extend(claims.iter().filter_map(|(claim, Attempt { state, update, .. })| {
        record_skips::<P>(tables, state, update, &claim.owner.to_string(), holder, history)
    }));
    statements.push(format!(
        "SELECT w.place AS counted, l.fence_token AS token, {} - {now} AS remaining_us, \
            CASE WHEN {is_counted} THEN s.attempts END AS attempts FROM {}",
        P::micros("l.leased_until"),
        rows("place", &|place, _| vec![place.to_string()])
    ));
    statements
}

/// Removes the row that [`after_acquire`] returned, and gives the attempt's number.
pub(crate) fn take_number<P: Bulk>(rows: &mut Vec<RowOf<P>>) -> Result<Option<i64>, sqlx::Error> {
    Ok(take_counted::<P>(rows)?.pop().and_then(|counted| counted.attempt))
}

fn take_counted<P: Bulk>(rows: &mut Vec<RowOf<P>>) -> Result<Vec<Counted>, sqlx::Error> {
    let rows =
        rows.extract_if(.., |row| row.columns().first().is_some_and(|it| it.name() == "counted"));
    rows.map(|row| {
        let number = |column| P::int(&row, column).map(Option::unwrap_or_default);
        Ok(Counted {
            place: number("counted")? as usize,
            token: number("token")?,
            remaining: Duration::from_micros(number("remaining_us")?.try_into().unwrap_or(0)),
            attempt: P::int(&row, "attempts")?,
        })
    })
    .collect()
}

/// For the fenced transaction that completes a run.
pub(crate) fn in_commit<P: Bulk>(tables: &Tables, id: &Identity) -> Vec<String> {
    succeeded::<P>(tables, &id.claim(), "")
}

/// Follows the statements that write a completion record outside a fenced transaction.
pub(crate) fn after_mark<P: Bulk>(tables: &Tables, id: &Identity, work_key: &str) -> Vec<String> {
    let only_if = format!(
        " AND EXISTS (SELECT 1 FROM {} d \
            WHERE d.lease_name = {} AND d.work_key = {} AND d.fence_token = {})",
        tables.done(),
        P::key(id.name.as_str()),
        P::key(work_key),
        id.token
    );
    succeeded::<P>(tables, &id.claim(), &only_if)
}

fn succeeded<P: Bulk>(tables: &Tables, claim: &Claim, only_if: &str) -> Vec<String> {
    let Some(attempt) = claim.attempt.as_deref() else { return Vec::new() };
    let (state, touch) = (tables.state(), touch::<P>());
    let row =
        format!("{} AND owner_token = '{}'{only_if}", is_row::<P>(&attempt.state), claim.owner);
    let mut statements = vec![match attempt.state.unit == SCHEDULE {
        true => format!(
            "UPDATE {state} SET outcome = '{SUCCEEDED}', given_up = NULL, {touch} WHERE {row}"
        ),
        false => format!("DELETE FROM {state} WHERE {row}"),
    }];
    if let Some(request) = &attempt.request {
        let (work_key, id) = (P::key(&request.work_key), P::key(&request.id));
        let schedule = StateKey { unit: SCHEDULE.into(), ..attempt.state.clone() };
        // An occurrence that was skipped or had failed is now done too.
        let original = format!(
            "SELECT lease_name, {work_key}, fence_token, done_at, kept_until FROM {} \
             WHERE lease_name = {} AND work_key = {}",
            tables.done(),
            P::key(claim.name.as_str()),
            key::<P>(attempt.done_key.as_deref())
        );
        let columns = "lease_name, work_key, fence_token, done_at, kept_until";
        statements.extend([
            format!("DELETE FROM {} WHERE id = {id}{only_if}", tables.requests()),
            P::insert_new(&tables.done(), columns, &original),
            format!(
                "UPDATE {state} SET given_up = NULLIF(given_up, {work_key}), \
                    outcome = CASE WHEN work_key = {work_key} THEN '{SUCCEEDED}' ELSE outcome END, \
                    {touch} WHERE {}{only_if}",
                is_row::<P>(&schedule)
            ),
        ]);
    }
    statements.extend(end_history::<P>(tables, claim, SUCCEEDED, only_if));
    statements
}

/// Follows the statements that release leases.
pub(crate) fn after_release<P: Bulk>(
    tables: &Tables,
    ended: &[(Claim, Option<String>)],
) -> Vec<String> {
    let mut statements = Vec::new();
    for (claim, outcome) in ended {
        let Some(attempt) = claim.attempt.as_deref().filter(|it| !it.is_unwritable.load(Relaxed))
        else {
            continue;
        };
        let (lease, owner, now) = (P::key(claim.name.as_str()), claim.owner, P::NOW);
        // False after a takeover or a revocation: a stale holder records nothing.
        let mut only_if = format!(
            " AND EXISTS (SELECT 1 FROM {} l WHERE l.lease_name = {lease} \
                AND l.owner_token = '{owner}' AND l.leased_until = {}",
            tables.leases(),
            P::RELEASED
        );
        if let Some(outcome) = outcome {
            only_if += &format!(" AND l.outcome = {}", P::note(outcome));
        }
        only_if += ")";
        let outcome = outcome.as_deref();
        if outcome == Some(SUCCEEDED) {
            statements.extend(succeeded::<P>(tables, claim, &only_if));
            continue;
        }
        only_if += " AND outcome IS NULL";
        // Multiplying by zero keeps a NULL.
        let retry =
            match outcome.is_none_or(|it| it == DROPPED) || attempt.is_refunded.load(Relaxed) {
                true => format!(
                    "attempts = attempts - 1, backoff = 0, retry_at = retry_at * 0 + {now}, \
                 next_at = next_at * 0 + {now}"
                ),
                false => format!("retry_at = retry_at * 0 + {now} + backoff"),
            };
        statements.push(format!(
            "UPDATE {} SET {retry}, outcome = {}, {} \
             WHERE {} AND owner_token = '{owner}' AND attempts > 0{only_if}",
            tables.state(),
            P::note(outcome.unwrap_or(DROPPED)),
            touch::<P>(),
            is_row::<P>(&attempt.state)
        ));
        let outcome = outcome.unwrap_or("dropped: the job was not started");
        statements.extend(end_history::<P>(tables, claim, outcome, &only_if));
    }
    statements
}

fn end_history<P: Bulk>(
    tables: &Tables,
    claim: &Claim,
    outcome: &str,
    only_if: &str,
) -> Option<String> {
    let kept = claim.attempt.as_ref()?.history?.as_micros();
    let (outcome, detail) = match outcome.split_once(": ") {
        Some((outcome, detail)) => (outcome, P::note(detail)),
        None => (outcome, "NULL".to_owned()),
    };
    let (lease, now) = (P::key(claim.name.as_str()), P::NOW);
    let token = claim.token.map(|token| token.to_string()).unwrap_or_else(|| {
        format!("(SELECT l.fence_token FROM {} l WHERE l.lease_name = {lease})", tables.leases())
    });
    Some(format!(
        "UPDATE {} SET outcome = {}, detail = {detail}, ended_at = {now}, \
            kept_until = {now} + {kept} \
         WHERE lease_name = {lease} AND fence_token = {token} AND id = '{}'{only_if}",
        tables.history(),
        P::key(outcome),
        claim.owner
    ))
}
