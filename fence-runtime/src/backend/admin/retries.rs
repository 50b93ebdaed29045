//! Stores retries of unfinished work, and counts those that are pending.

use super::{
    Row, Select, Sql, Tables, Write,
    actions::Action,
    health::{self, Clock, Job},
    keys,
    status::state_with_leases,
    unfinished::{Filter, UnfinishedRow},
};
use crate::{
    backend::{List, Note, history::period, statements, transitions::RETRY_WORK, values},
    model::period::Times,
    plan::request::{RETRY, retry_id},
};

statements! {
    /// `$single` is NULL for a key of a range. If an older release has completed that, only a
    /// request takes it off the list.
    REQUEST_RETRY = "
        INSERT{ignore} INTO {requests} (id, lease_name, job, kind, work_key,
            previous_at, due_at, next_at, reason, requested_at)
        SELECT $request, $lease, $job, 'retry', $key, $previous, $due, $next, $reason, $time
        FROM (SELECT 1 AS n) n WHERE (SELECT 1 FROM {done} d
            WHERE d.lease_name = $lease AND d.work_key = $single) IS NULL{or_skip}";

    /// Only if this operator has stored the request.
    LOG_RETRY = "
        INSERT{ignore} INTO {history} (lease_name, fence_token, id, job, work_key, holder,
            request_id, outcome, detail, due_at, started_at, kept_until)
        SELECT lease_name, 0, $action, job, work_key, $actor,
            id, 'retry', reason, due_at, {now}, {now} + $retention
        FROM {requests} WHERE id = $request AND requested_at = $time{or_skip}";
}

/// The retry of one occurrence. The action names its job and its key.
pub(crate) struct Retry {
    pub(crate) action: Action,
    pub(crate) times: Times,
    pub(crate) is_in_range: bool,
}

/// Returns how many of the requests are new.
pub(crate) fn store<P: Sql>(tables: &Tables, now: i64, work: &[Retry]) -> Write<P, u64> {
    let (mut sql, mut ids) = (List::default(), Vec::new());
    for Retry { action, times, is_in_range } in work {
        let Action { id, lease, job, work_key, actor, reason, retention, .. } = action;
        let request = retry_id(lease.as_str(), job.as_deref().unwrap_or_default(), times.at);
        let values = values!(
            ..period(Some(*times)), request: request, lease: lease, job: job, key: work_key,
            reason: Note(reason), time: now, action: id, actor: Note(actor), retention: retention,
            single: work_key.as_ref().filter(|_| !is_in_range),
        );
        sql = sql.and(&[REQUEST_RETRY, LOG_RETRY], &values);
        ids.push(request);
    }
    let count = format!(
        "SELECT COUNT(*) AS n FROM {} WHERE id IN ({}) AND requested_at = {now}",
        tables.requests(),
        keys::<P>(&ids)
    );
    Write { sql: sql.and_text(count), decode: |row| row.count("n") }
}

/// Retries `once` work that is still as it was read. Returns how many of the retries are new.
pub(crate) fn store_once<P: Sql>(
    tables: &Tables,
    work: &[(UnfinishedRow, Action)],
) -> Write<P, u64> {
    let mut sql = List::default();
    for (UnfinishedRow { position: [lease, job, unit], revision, .. }, action) in work {
        let values = values!(
            lease: lease, job: job, unit: unit, revision: action.id, planned_from: revision,
        );
        let (scope, id) = (action.scope::<P>(), P::key(&action.id));
        let row = format!("{scope} AND unit = {} AND revision = {id}", P::key(unit));
        let is_stored = format!("EXISTS (SELECT 1 FROM {} WHERE {row})", tables.state());
        sql = sql
            .and(&[RETRY_WORK], &values)
            .and_text(format!("{} AND {is_stored}", action.insert::<P>(tables, None)))
            .and_text(format!(
                "SELECT COUNT(*) AS n FROM {} WHERE {scope} AND fence_token = 0 AND id = {id}",
                tables.history()
            ));
    }
    Write { sql, decode: |row| row.count("n") }
}

/// As [`pending`], for `once` work. Without `max_attempts`, a retry counts for three attempts.
pub(crate) fn pending_once<P: Sql>(
    tables: &Tables,
    clock: &Clock,
    filter: &Filter,
) -> Select<P, [u64; 3]> {
    let Job { is_running, retry_at, .. } = health::of_job::<P>(clock);
    let sql = format!(
        "SELECT COUNT(*) AS pending, COUNT(CASE WHEN {} THEN 1 END) AS blocked, \
            COUNT(CASE WHEN {is_running} OR {retry_at} > {} THEN 1 END) AS active \
         FROM {} WHERE s.unit LIKE 'work/%' AND s.settled_at IS NOT NULL AND {}{} AND {} \
            AND (s.attempts = s.settled_at OR {is_running} \
                OR s.attempts < COALESCE(s.max_attempts, s.settled_at + 3))",
        health::is_paused::<P>(clock),
        clock.now,
        state_with_leases::<P>(tables),
        filter.scope::<P>(tables, clock),
        filter.work::<P>("NULL", "NULL"),
        health::is_listed(tables)
    );
    Select { sql, decode: decode_pending }
}

fn decode_pending<P: Sql>(row: &Row<P>) -> sqlx::Result<[u64; 3]> {
    Ok([row.count("pending")?, row.count("blocked")?, row.count("active")?])
}

/// The number of pending retries, of those with an obstacle, and of those that are running or wait
/// for their backoff.
pub(crate) fn pending<P: Sql>(
    tables: &Tables,
    clock: &Clock,
    filter: &Filter,
) -> Select<P, [u64; 3]> {
    let Job { is_running, retry_at, .. } = health::of_job::<P>(clock);
    let mut scope = filter.names.on::<P>(tables, clock, "s.lease_name", None);
    // The retries of a retired job are stored under its new name.
    scope.extend(filter.job.as_deref().map(P::key).map(|job| {
        format!(
            " AND (s.job = {job} OR EXISTS (SELECT 1 FROM {0} o, {0} n \
             WHERE o.lease_name = s.lease_name AND o.job = {job} AND o.unit = 'schedule' \
                AND o.next_at IS NULL AND n.lease_name = s.lease_name AND n.job = s.job \
                AND n.unit = 'schedule' AND n.schedule = o.schedule))",
            tables.state()
        )
    }));
    let requests = filter.work::<P>("s.previous_at", "s.due_at");
    let attempts = Filter { at: None, ..filter.clone() }.work::<P>("", "");
    let sql = format!(
        "SELECT COUNT(*) AS pending, COUNT(NULLIF({}, -1)) AS blocked, \
            (SELECT COUNT(*) FROM {} WHERE s.unit LIKE 'request/{RETRY}%' AND {scope}{attempts} \
                AND ({is_running} OR {retry_at} > {})) AS active \
         FROM {} s LEFT JOIN {} l ON l.lease_name = s.lease_name \
         WHERE s.kind = 'retry' AND {scope}{requests}",
        health::obstacle::<P>(tables, clock, "s.job"),
        state_with_leases::<P>(tables),
        clock.now,
        tables.requests(),
        tables.leases()
    );
    Select { sql, decode: decode_pending }
}
