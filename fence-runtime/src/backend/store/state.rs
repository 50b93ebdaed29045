//! Reads `fenced_job_state` for planning, and stores plans that start no run.

use std::{collections::HashSet, time::Duration};

use crate::backend::{
    Bulk, Conn, Tables,
    bulk::{int, key, list},
    run_outcome::{LOST, REVOKED, SUCCEEDED, SUPERSEDED},
    sql::RowOf,
    tables::digest,
};
use crate::{
    model::lease::LeaseName,
    plan::{
        Update,
        snapshot::{Completion, LeaseState, Snapshot, State, StateKey},
    },
};

/// How many of a lease's newest completion records a plan considers.
const COMPLETIONS_READ: usize = 200;

pub(crate) const KEY: &str = "lease_name, job, unit";
pub(crate) const SAME_KEY: &str =
    "s.lease_name = w.lease_name AND s.job = w.job AND s.unit = w.unit";
pub(crate) const UPDATE: &str =
    "schedule, checkpoint, settled_at, next_at, backlog, skipped, given_up";

pub(crate) fn key_values<P: Bulk>(StateKey { lease, job, unit }: &StateKey) -> Vec<String> {
    vec![P::key(lease.as_str()), P::key(job), P::key(unit)]
}

pub(crate) fn update_values<P: Bulk>(update: &Update) -> Vec<String> {
    vec![
        key::<P>(update.schedule.as_deref()),
        key::<P>(update.checkpoint.as_deref()),
        int(update.settled_at),
        int(update.next_at),
        update.backlog.to_string(),
        key::<P>(update.skipped.as_deref()),
        key::<P>(update.given_up.as_deref()),
    ]
}

pub(crate) fn is_row<P: Bulk>(StateKey { lease, job, unit }: &StateKey) -> String {
    let [lease, job, unit] = [lease.as_str(), job, unit].map(P::key);
    format!("lease_name = {lease} AND job = {job} AND unit = {unit}")
}

/// The assignments that every change of a state row makes.
pub(crate) fn touch<P: Bulk>() -> String {
    format!("revision = '{}', updated_at = {}", uuid::Uuid::new_v4(), P::NOW)
}

pub(crate) fn number<P: Bulk>(row: &RowOf<P>, column: &str) -> Result<i64, sqlx::Error> {
    P::int(row, column).map(Option::unwrap_or_default)
}

pub(crate) fn text<P: Bulk>(row: &RowOf<P>, column: &str) -> Result<String, sqlx::Error> {
    P::string(row, column).map(Option::unwrap_or_default)
}

/// Fails unless the table exists and this role may read and write it. Changes nothing.
pub(crate) async fn probe<P: Bulk>(conn: &mut Conn<P>, table: &str) -> Result<(), sqlx::Error> {
    let nothing = format!("SELECT * FROM {table} WHERE 1 = 0");
    if P::ONE_WRITER {
        return P::read(conn, &nothing).await.map(drop);
    }
    let none = "WHERE lease_name = ''";
    let statements = [
        format!("INSERT INTO {table} {nothing}"),
        format!("UPDATE {table} SET job = job {none} AND 1 = 0"),
        format!("DELETE FROM {table} {none} AND 1 = 0"),
    ];
    P::write(conn, &statements).await.map(drop)
}

/// One snapshot for each key, in order.
pub(crate) async fn read<P: Bulk>(
    conn: &mut Conn<P>,
    tables: &Tables,
    keys: &[StateKey],
) -> Result<Vec<Snapshot>, sqlx::Error> {
    let rows = keys
        .iter()
        .enumerate()
        .map(|(at, it)| [vec![at.to_string()], key_values::<P>(it)].concat());
    let state = "revision schedule checkpoint next_at skipped given_up work_key owner_token \
                 attempts backoff retry_at outcome";
    let select = format!(
        "SELECT {} AS now_us, l.fence_token AS token, l.owner_token AS lease_owner, \
            {} AS until_us, CASE WHEN l.paused IS NOT NULL THEN 1 END AS is_paused, \
            CASE WHEN l.outcome IN ('{LOST}', '{REVOKED}', '{SUPERSEDED}') THEN 1 END AS was_lost, \
            {}, d.work_key AS done_key, d.fence_token AS done_token, {} AS done_us \
         FROM {} LEFT JOIN {} l ON l.lease_name = w.lease_name LEFT JOIN {} s ON {SAME_KEY} \
         LEFT JOIN {} d ON d.lease_name = s.lease_name AND d.work_key = s.work_key \
         ORDER BY w.place",
        P::NOW,
        P::micros("l.leased_until"),
        list(state.split(' ').map(|column| format!("s.{column} AS {column}"))),
        P::micros("d.done_at"),
        P::values(&format!("place, {KEY}"), rows),
        tables.leases(),
        tables.state(),
        tables.done(),
    );
    let rows = P::read(conn, &select).await?;
    if rows.len() != keys.len() {
        return Err(sqlx::Error::Protocol("received the response to another query".into()));
    }
    rows.iter().map(snapshot::<P>).collect()
}

fn snapshot<P: Bulk>(row: &RowOf<P>) -> Result<Snapshot, sqlx::Error> {
    let mut snapshot = Snapshot { now: number::<P>(row, "now_us")?, ..Snapshot::default() };
    if let Some(token) = P::int(row, "token")? {
        let until = number::<P>(row, "until_us")?;
        snapshot.lease = Some(LeaseState {
            token,
            owner: text::<P>(row, "lease_owner")?,
            until,
            is_paused: P::int(row, "is_paused")?.is_some(),
            is_released: until == 0 && P::int(row, "was_lost")?.is_none(),
        });
    }
    if let Some(revision) = P::string(row, "revision")? {
        snapshot.state = Some(State {
            revision,
            schedule: P::string(row, "schedule")?,
            checkpoint: P::string(row, "checkpoint")?,
            next_at: P::int(row, "next_at")?,
            skipped: P::string(row, "skipped")?,
            given_up: P::string(row, "given_up")?,
            work_key: P::string(row, "work_key")?,
            owner: P::string(row, "owner_token")?,
            attempts: number::<P>(row, "attempts")?,
            backoff: number::<P>(row, "backoff")?,
            retry_at: number::<P>(row, "retry_at")?,
            succeeded: P::string(row, "outcome")?.map(|outcome| outcome == SUCCEEDED),
        });
    }
    snapshot.completions.extend(completion::<P>(row)?);
    Ok(snapshot)
}

fn completion<P: Bulk>(row: &RowOf<P>) -> Result<Option<Completion>, sqlx::Error> {
    let (token, done_at) = (number::<P>(row, "done_token")?, number::<P>(row, "done_us")?);
    Ok(P::string(row, "done_key")?.map(|key| Completion { key, token, done_at }))
}

/// For each lease, its newest completion records whose keys are times.
pub(crate) async fn completions<P: Bulk>(
    conn: &mut Conn<P>,
    tables: &Tables,
    leases: &[LeaseName],
) -> Result<Vec<Vec<Completion>>, sqlx::Error> {
    let (done, done_at) = (tables.done(), P::micros("done_at"));
    let selects = leases.iter().enumerate().map(|(place, lease)| {
        format!(
            "SELECT {place} AS place, work_key AS done_key, fence_token AS done_token, \
                {done_at} AS done_us FROM (SELECT * FROM {done} WHERE lease_name = {} \
                AND work_key < ':' AND work_key LIKE '____-__-__T__:__:__%' \
                ORDER BY work_key DESC LIMIT {COMPLETIONS_READ}) d",
            P::key(lease.as_str())
        )
    });
    let select = selects.collect::<Vec<_>>().join(" UNION ALL ");
    let mut found = vec![Vec::new(); leases.len()];
    for row in P::read(conn, &select).await? {
        if let Some(found) = found.get_mut(number::<P>(&row, "place")? as usize) {
            found.extend(completion::<P>(&row)?);
        }
    }
    Ok(found)
}

/// An update of a state row that is made without the lease.
#[derive(Clone)]
pub(crate) struct Change {
    pub(crate) key: StateKey,
    /// `None` registers the job.
    pub(crate) revision: Option<String>,
    pub(crate) has_lease: bool,
    pub(crate) update: Update,
}

/// Applies the changes whose rows still have their revision. Returns the indexes of those.
pub(crate) async fn save<P: Bulk>(
    conn: &mut Conn<P>,
    tables: &Tables,
    changes: &[Change],
    holder: &str,
    history: Option<Duration>,
) -> Result<HashSet<usize>, sqlx::Error> {
    let (state, now, revision) = (tables.state(), P::NOW, uuid::Uuid::new_v4().to_string());
    // Replicas lock rows in the same order.
    let mut sorted: Vec<&Change> = changes.iter().collect();
    sorted.sort_by_key(|change| &change.key);
    let mut statements = Vec::new();
    if sorted.iter().any(|it| !it.has_lease) {
        let names =
            sorted.iter().filter(|it| !it.has_lease).map(|it| vec![P::key(it.key.lease.as_str())]);
        let names = P::values("name", names);
        let select = format!("SELECT w.name, '', 1, {} FROM {names} WHERE 1 = 1", P::RELEASED);
        let columns = "lease_name, owner_token, fence_token, leased_until";
        statements.push(P::insert_new(&tables.leases(), columns, &select));
    }
    if sorted.iter().any(|it| it.revision.is_none()) {
        let rows = sorted.iter().filter(|it| it.revision.is_none());
        let rows =
            rows.map(|it| [key_values::<P>(&it.key), update_values::<P>(&it.update)].concat());
        let rows = P::values(&format!("{KEY}, {UPDATE}"), rows);
        let select = format!("SELECT w.*, '{revision}', {now} FROM {rows} WHERE 1 = 1");
        let columns = format!("{KEY}, {UPDATE}, revision, updated_at");
        statements.push(P::insert_new(&state, &columns, &select));
    }
    for Change { key, revision: read, update, .. } in sorted {
        if let Some(read) = read {
            let set = UPDATE.split(", ").zip(update_values::<P>(update));
            statements.push(format!(
                "UPDATE {state} SET {}, revision = '{revision}', updated_at = {now}{} \
                 WHERE {} AND revision = {}",
                list(set.map(|(column, value)| format!("{column} = {value}"))),
                if update.clears_attempts { ", attempts = 0" } else { "" },
                is_row::<P>(key),
                P::key(read)
            ));
        }
        statements.extend(record_skips::<P>(tables, key, update, &revision, holder, history));
    }
    let rows = changes
        .iter()
        .enumerate()
        .map(|(at, it)| [vec![at.to_string()], key_values::<P>(&it.key)].concat());
    statements.push(format!(
        "SELECT w.place AS place FROM {} LEFT JOIN {state} s ON {SAME_KEY} \
         WHERE COALESCE(s.revision, '') = '{revision}'",
        P::values(&format!("place, {KEY}"), rows)
    ));
    let rows = P::write(conn, &statements).await?;
    rows.iter().map(|row| Ok(number::<P>(row, "place")? as usize)).collect()
}

/// Adds an update's skips to the history, if the update was stored as `revision`.
pub(crate) fn record_skips<P: Bulk>(
    tables: &Tables,
    row: &StateKey,
    update: &Update,
    revision: &str,
    holder: &str,
    history: Option<Duration>,
) -> Option<String> {
    let kept = history.filter(|_| !update.skips.is_empty())?.as_micros();
    let columns = "id, work_key, attempt, outcome, detail, previous_at, due_at, next_at";
    let rows = update.skips.iter().map(|skip| {
        let id = format!("{}/{}", skip.key, digest(&format!("{revision}{row:?}")));
        let outcome = if skip.attempts > 0 { "given_up" } else { "skipped" };
        let mut values = vec![P::key(&id), P::key(&skip.key), skip.attempts.to_string()];
        values.extend([P::key(outcome), P::note(&skip.why)]);
        values.extend([0, 1, 2].map(|at| int(skip.times.map(|times| times[at]))));
        values
    });
    let select = format!(
        "SELECT w.*, lease_name, job, 0, {}, updated_at, updated_at, updated_at + {kept} \
         FROM {}, {} s WHERE {} AND revision = '{revision}'",
        P::note(holder),
        P::values(columns, rows),
        tables.state(),
        is_row::<P>(row)
    );
    let rest = "lease_name, job, fence_token, holder, started_at, ended_at, kept_until";
    Some(P::insert_new(&tables.history(), &format!("{columns}, {rest}"), &select))
}

/// Marks schedules that nobody runs any more, so that they do not become overdue.
pub(crate) async fn retire<P: Bulk>(
    conn: &mut Conn<P>,
    tables: &Tables,
    keys: &[StateKey],
) -> Result<(), sqlx::Error> {
    let (state, touch) = (tables.state(), touch::<P>());
    let update =
        |key| format!("UPDATE {state} SET next_at = NULL, {touch} WHERE {}", is_row::<P>(key));
    P::write(conn, &keys.iter().map(update).collect::<Vec<_>>()).await.map(drop)
}
