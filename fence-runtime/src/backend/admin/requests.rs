//! Stores and lists triggers and reruns, and reads what is known of an occurrence.

use super::{
    Row, Select, Sql, Tables, Write,
    actions::{Action, scope},
    columns, invalid, keys, starts_with,
};
use crate::{
    backend::{List, requests::times},
    model::{lease::LeaseName, period::Times, status_names::RequestKind},
};

/// How many pending requests are listed for a job.
const LISTED: usize = 100;
const COLUMNS: &str =
    "id lease_name job kind work_key previous_at due_at next_at reason requested_at";

pub(crate) struct RequestRow {
    pub(crate) id: String,
    pub(crate) lease: String,
    pub(crate) job: String,
    pub(crate) kind: RequestKind,
    pub(crate) work_key: String,
    pub(crate) times: Times,
    pub(crate) reason: String,
    pub(crate) requested_at: i64,
}

fn decode<P: Sql>(row: &Row<P>) -> Result<RequestRow, sqlx::Error> {
    Ok(RequestRow {
        id: row.text("id")?,
        lease: row.text("lease_name")?,
        job: row.text("job")?,
        kind: row.text("kind")?.parse().map_err(|_| invalid("kind"))?,
        work_key: row.text("work_key")?,
        times: times(row)?,
        reason: row.text("reason")?,
        requested_at: row.int("requested_at")?,
    })
}

pub(crate) fn pending<P: Sql>(tables: &Tables, names: &[String]) -> Select<P, RequestRow> {
    let sql = format!(
        "SELECT {0} FROM (SELECT {0}, ROW_NUMBER() OVER (PARTITION BY r.lease_name, r.job \
            ORDER BY r.requested_at, r.id) AS place FROM {1} r \
            WHERE r.lease_name IN ({2}) AND r.kind IN ('trigger', 'rerun', 'retry')) r \
         WHERE r.place <= {LISTED} ORDER BY r.place",
        columns("r", COLUMNS),
        tables.requests(),
        keys::<P>(names)
    );
    Select { sql, decode }
}

/// Stores the request unless an equal one is pending. The last row is the one that counts. There
/// is no row if this is a retry, and a scheduler has already finished the request.
pub(crate) fn store<P: Sql>(
    tables: &Tables,
    action: &Action,
    request: &RequestRow,
) -> Write<P, RequestRow> {
    let RequestRow { id, kind, times: Times { previous, at: due, next }, requested_at, .. } =
        request;
    let (state, requests, scope) = (tables.state(), tables.requests(), action.scope::<P>());
    let key = P::key(&request.work_key);
    // Each extra run has a key of its own.
    let same_work = match request.work_key.starts_with("request/") {
        true => "work_key LIKE 'request/%'".to_owned(),
        false => format!("work_key = {key}"),
    };
    let equal = format!("FROM {requests} r WHERE {scope} AND kind = '{kind}' AND {same_work}");
    let select = format!("SELECT {} {equal}", columns("r", COLUMNS));
    let sql = [
        // Locks the schedule, so that two operators cannot both find no equal request.
        format!("UPDATE {state} SET updated_at = updated_at WHERE {scope} AND unit = 'schedule'"),
        // A scheduler may finish the equal request right after it has prevented the insert.
        select.clone(),
        format!(
            "INSERT INTO {requests} ({}) SELECT '{id}', {}, {}, '{kind}', {key}, {previous}, \
                {due}, {next}, {}, {requested_at} FROM (SELECT 1 AS n) n \
             WHERE NOT EXISTS (SELECT 1 {equal}) AND {}",
            COLUMNS.replace(' ', ", "),
            P::key(&request.lease),
            P::key(&request.job),
            P::note(&request.reason),
            action.is_new::<P>(tables)
        ),
        action.insert::<P>(tables, Some(id)),
        select,
    ];
    Write { sql: sql.into_iter().map(List::text).collect(), decode }
}

pub(crate) struct ScheduleRow {
    pub(crate) job: String,
    pub(crate) schedule: String,
    pub(crate) is_retired: bool,
}

pub(crate) fn schedules<P: Sql>(tables: &Tables, lease: &LeaseName) -> Select<P, ScheduleRow> {
    let (state, scope) = (tables.state(), scope::<P>(lease, None));
    Select {
        sql: format!(
            "SELECT job, schedule, next_at FROM {state} WHERE {scope} AND unit = 'schedule'"
        ),
        decode: |row| {
            let is_retired = row.opt_int("next_at")?.is_none();
            Ok(ScheduleRow { job: row.text("job")?, schedule: row.text("schedule")?, is_retired })
        },
    }
}

/// The first occurrences with this prefix that ran or were skipped, each with the period of its
/// latest run, or else of its skip. One that a schedule edit replaced has none. An exact match
/// comes first.
pub(crate) fn recorded<P: Sql>(
    tables: &Tables,
    lease: &LeaseName,
    job: &str,
    prefix: &str,
    limit: usize,
) -> Select<P, (String, Times)> {
    let sql = format!(
        "SELECT {0} FROM (SELECT {0}, ROW_NUMBER() OVER (PARTITION BY h.work_key \
            ORDER BY CASE WHEN h.outcome = 'succeeded' THEN 0 \
                WHEN h.previous_at = h.due_at THEN 1 \
                WHEN h.outcome = 'given_up' THEN 2 ELSE 3 END, \
                h.fence_token DESC, h.started_at DESC) AS place FROM {1} h \
            WHERE {2} AND {3} AND h.previous_at IS NOT NULL AND h.work_key NOT LIKE 'request/%') h \
         WHERE h.place = 1 ORDER BY 1 LIMIT {limit}",
        columns("h", "work_key previous_at due_at next_at"),
        tables.history(),
        scope::<P>(lease, Some(job)),
        starts_with::<P>("h.work_key", prefix)
    );
    Select { sql, decode: |row| Ok((row.text("work_key")?, times(row)?)) }
}

pub(crate) fn completion<P: Sql>(tables: &Tables, lease: &LeaseName, key: &str) -> Select<P, ()> {
    let (done, lease, key) = (tables.done(), scope::<P>(lease, None), P::key(key));
    let sql = format!("SELECT 1 FROM {done} WHERE {lease} AND work_key = {key}");
    Select { sql, decode: |_| Ok(()) }
}
