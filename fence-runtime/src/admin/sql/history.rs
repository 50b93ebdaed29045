//! Pages of the history. Its indexes serve time and lease; other filters scan along them.

use super::{
    Select, Tables, any_of, by_key, columns, health::Clock, join, starts_with, status::NameFilter,
};
use crate::base::model::{pauses::RULE, status_names::HistoryOutcome};

#[derive(Clone, Debug, Default)]
pub(crate) struct Filter {
    pub(crate) lease: Option<String>,
    pub(crate) job: Option<String>,
    pub(crate) outcomes: Vec<HistoryOutcome>,
    pub(crate) work_key: Option<String>,
    pub(crate) work_key_prefix: Option<String>,
    pub(crate) request_id: Option<String>,
    pub(crate) since: Option<i64>,
    pub(crate) until: Option<i64>,
    pub(crate) before: Option<Position>,
    /// `job` also matches the pauses of that job's leases, and of everything.
    pub(crate) with_pauses: bool,
}

/// An entry's place in the order of the history.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Position {
    pub(crate) started_at: i64,
    pub(crate) lease: String,
    pub(crate) token: i64,
    pub(crate) id: String,
}

pub(crate) struct HistoryRow {
    pub(crate) position: Position,
    pub(crate) job: String,
    pub(crate) work_key: Option<String>,
    pub(crate) attempt: u64,
    pub(crate) holder: String,
    pub(crate) request_id: Option<String>,
    pub(crate) due_at: Option<i64>,
    pub(crate) ended_at: Option<i64>,
    pub(crate) outcome: String,
    pub(crate) detail: Option<String>,
}

impl Filter {
    pub(crate) fn texts(&self) -> impl Iterator<Item = &String> {
        [&self.job, &self.work_key, &self.work_key_prefix, &self.request_id].into_iter().flatten()
    }

    pub(crate) fn is_indexed(&self) -> bool {
        self.outcomes.is_empty() && self.texts().next().is_none()
    }

    /// The range of an index, to follow `FROM`.
    fn range(&self, tables: &Tables) -> String {
        let lease = self.lease.as_ref().map(|it| tables.dialect.key(it));
        self.range_of(tables, lease.map(|lease| format!("h.lease_name = {lease}")))
    }

    /// The same with this condition on the lease.
    fn range_of(&self, tables: &Tables, leases: Option<String>) -> String {
        let cursor = self.before.as_ref().map(|it| it.started_at.saturating_add(1));
        let (index, lease) = match leases {
            Some(leases) => ("by_lease", format!(" AND {leases}")),
            None => ("by_time", String::new()),
        };
        format!(
            "{} h{} WHERE h.started_at >= {} AND h.started_at < {}{lease}",
            tables.history(),
            tables.dialect.force_index(index),
            self.since.unwrap_or(0),
            self.until.into_iter().chain(cursor).min().unwrap_or(i64::MAX)
        )
    }
}

/// The start time of the entry that follows the newest `size` in the range, if there is one.
pub(crate) fn slice_start(tables: &Tables, filter: &Filter, size: usize) -> Select<i64> {
    let sql = format!(
        "SELECT h.started_at AS started_at FROM {} ORDER BY 1 DESC LIMIT 1 OFFSET {size}",
        filter.range(tables)
    );
    Select { sql, decode: |row| row.int("started_at") }
}

/// The end of each job's latest success in the range, on the leases that `names` selects.
pub(crate) fn successes(
    tables: &Tables,
    clock: &Clock,
    filter: &Filter,
    names: &NameFilter,
) -> Select<(String, Option<i64>)> {
    let sql = format!(
        "SELECT h.job AS job, MAX(h.ended_at) AS ended_at FROM {} \
         AND h.outcome = 'succeeded' AND {} GROUP BY h.job",
        filter.range(tables),
        names.on(tables, clock, "h.lease_name", None)
    );
    Select { sql, decode: |row| Ok((row.text("job")?, row.opt_int("ended_at")?)) }
}

/// The outcome and end of `h`. For a run that has recorded neither, they follow from its lease row.
fn ending(tables: &Tables, now: i64) -> (String, String) {
    let dialect = tables.dialect;
    let (until, ended_at) = (dialect.micros("l.leased_until"), dialect.micros("l.ended_at"));
    // A revocation clears the owner token.
    let own_row = format!(
        "FROM {} l WHERE l.lease_name = h.lease_name AND (l.owner_token = h.id \
         OR (l.owner_token = '' AND l.outcome IN ('revoked', 'superseded', 'lost') \
            AND NOT EXISTS (SELECT 1 FROM {} n \
                WHERE n.lease_name = h.lease_name AND n.fence_token > h.fence_token)))",
        tables.leases(),
        tables.history()
    );
    let outcome = format!(
        "COALESCE(h.outcome, (SELECT CASE WHEN {until} > {now} THEN 'running' WHEN {until} = 0 \
         AND l.outcome IN ('succeeded', 'dropped', 'postponed', 'revoked', 'superseded') \
         THEN {} END {own_row}), 'lost')",
        dialect.bytewise("l.outcome")
    );
    let end = format!(
        "CASE WHEN h.outcome IS NOT NULL THEN h.ended_at ELSE (SELECT \
         CASE WHEN {until} = 0 THEN {ended_at} WHEN {until} <= {now} THEN {until} END \
         {own_row}) END"
    );
    (outcome, end)
}

pub(crate) fn entries(
    tables: &Tables,
    filter: &Filter,
    now: i64,
    limit: usize,
) -> Select<HistoryRow> {
    select(tables, filter.range(tables), filter, now, limit)
}

/// The entries that have paused or resumed a job of this lease, or everything.
pub(crate) fn job_pauses(
    tables: &Tables,
    lease: &str,
    filter: &Filter,
    now: i64,
    limit: usize,
) -> Select<HistoryRow> {
    let dialect = tables.dialect;
    let is_rule = starts_with(dialect, "h.lease_name", RULE);
    let has_job = has_job(tables, &dialect.key(lease), "h.job");
    let range = filter.range_of(tables, Some(format!("{is_rule} AND (h.job = '' OR {has_job})")));
    select(tables, range, &Filter { lease: None, ..filter.clone() }, now, limit)
}

/// The run that has held the lease before this one.
#[cfg(feature = "dashboard")]
pub(crate) fn run_before(tables: &Tables, run: &Position, now: i64) -> Select<HistoryRow> {
    let filter =
        Filter { lease: Some(run.lease.clone()), before: Some(run.clone()), ..Filter::default() };
    select(tables, format!("{} AND h.fence_token > 0", filter.range(tables)), &filter, now, 1)
}

/// Whether the job has a schedule or stored work on the lease.
fn has_job(tables: &Tables, lease: &str, job: &str) -> String {
    any_of([tables.names(), tables.work()].into_iter().map(|table| {
        let table = by_key(tables.dialect, table, "j");
        format!("EXISTS (SELECT 1 FROM {table} WHERE j.lease_name = {lease} AND j.job = {job})")
    }))
}

fn select(
    tables: &Tables,
    range: String,
    filter: &Filter,
    now: i64,
    limit: usize,
) -> Select<HistoryRow> {
    let dialect = tables.dialect;
    let (outcome, ended_at) = ending(tables, now);
    let mut tests = vec![range];
    if let Some(job) = &filter.job {
        let job = dialect.key(job);
        let mut is_match = vec![format!("h.job = {job}")];
        if filter.with_pauses {
            is_match.push(format!(
                "CASE WHEN h.job = '' AND h.outcome IN ('paused', 'resumed') \
                 THEN h.lease_name = {} OR {} END",
                dialect.key(RULE),
                has_job(tables, "h.lease_name", &job)
            ));
        }
        tests.push(any_of(is_match.into_iter()));
    }
    for (column, value) in [("work_key", &filter.work_key), ("request_id", &filter.request_id)] {
        tests.extend(value.iter().map(|value| format!("h.{column} = {}", dialect.key(value))));
    }
    tests.extend(filter.work_key_prefix.iter().map(|it| starts_with(dialect, "h.work_key", it)));
    if !filter.outcomes.is_empty() {
        let wanted = join(filter.outcomes.iter().map(|outcome| format!("'{outcome}'")));
        tests.push(format!("{outcome} IN ({wanted})"));
    }
    if let Some(Position { started_at, lease, token, id }) = &filter.before {
        tests.push(format!(
            "(h.started_at <> {started_at} \
             OR (h.lease_name, h.fence_token, h.id) < ({}, {token}, {}))",
            dialect.key(lease),
            dialect.key(id)
        ));
    }
    let sql = format!(
        "SELECT {}, {}, {outcome} AS outcome, {ended_at} AS ended_at FROM {} \
         ORDER BY h.started_at DESC, {}h.fence_token DESC, h.id DESC LIMIT {limit}",
        columns("h", "started_at lease_name fence_token id"),
        columns("h", "job work_key attempt holder request_id due_at detail"),
        tests.join(" AND "),
        if filter.lease.is_some() { "" } else { "h.lease_name DESC, " }
    );
    Select {
        sql,
        decode: |row| {
            Ok(HistoryRow {
                position: Position {
                    started_at: row.int("started_at")?,
                    lease: row.text("lease_name")?,
                    token: row.int("fence_token")?,
                    id: row.text("id")?,
                },
                job: row.text("job")?,
                work_key: row.opt_text("work_key")?,
                attempt: row.count("attempt")?,
                holder: row.text("holder")?,
                request_id: row.opt_text("request_id")?,
                due_at: row.opt_int("due_at")?,
                ended_at: row.opt_int("ended_at")?,
                outcome: row.text("outcome")?,
                detail: row.opt_text("detail")?.filter(|detail| !detail.is_empty()),
            })
        },
    }
}
