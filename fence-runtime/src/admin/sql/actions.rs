//! Records operator actions in the history.

use super::{Select, Tables, Write, by_key, join};
use crate::{
    base::model::{lease::LeaseName, status_names::HistoryOutcome},
    db::{Dialect, List, Note, values},
    work::sql::columns::constant_table,
};

#[derive(Clone)]
pub(crate) struct Action {
    pub(crate) id: String,
    pub(crate) lease: LeaseName,
    pub(crate) job: Option<String>,
    pub(crate) work_key: Option<String>,
    pub(crate) request_id: Option<String>,
    pub(crate) due_at: Option<i64>,
    pub(crate) kind: HistoryOutcome,
    pub(crate) actor: String,
    pub(crate) reason: String,
    pub(crate) retention: i64,
}

impl Action {
    /// Matches its history entry `h`.
    pub(super) fn is_entry(&self, dialect: Dialect) -> String {
        let (lease, id) = (dialect.key(self.lease.as_str()), dialect.key(&self.id));
        format!("h.lease_name = {lease} AND h.fence_token = 0 AND h.id = {id}")
    }
}

/// Inserts the entries that meet a condition on their alias `v`. It is safe to repeat.
///
/// It avoids `NOT EXISTS`, which a server may turn into a join that reads the whole table.
pub(super) fn insert(tables: &Tables, actions: &[Action], condition: &str) -> String {
    let columns = "lease_name id job work_key request_id due_at outcome holder detail retention";
    let rows = actions.iter().map(|it| {
        values!(
            lease_name: it.lease, id: it.id, job: it.job.as_deref().unwrap_or_default(),
            work_key: it.work_key, request_id: it.request_id, due_at: it.due_at,
            outcome: it.kind.as_str(), holder: Note(&it.actor), detail: Note(&it.reason),
            retention: it.retention,
        )
    });
    format!(
        "INSERT INTO {history} (lease_name, fence_token, id, job, work_key, request_id, due_at, \
            outcome, holder, detail, started_at, kept_until) \
         SELECT lease_name, 0, id, job, work_key, request_id, due_at, \
            outcome, holder, detail, {now}, {now} + retention \
         FROM {} WHERE {condition} AND (SELECT 1 FROM {} \
            WHERE h.lease_name = v.lease_name AND h.fence_token = 0 AND h.id = v.id) IS NULL",
        constant_table(tables.dialect, &Vec::from_iter(columns.split(' ')), rows),
        by_key(tables.dialect, tables.history(), "h"),
        history = tables.history(),
        now = tables.dialect.now()
    )
}

pub(crate) fn record(tables: &Tables, action: Action) -> Write {
    Write { sql: List::text(insert(tables, &[action], "1 = 1")), decode: |_| Ok(()) }
}

/// The time of the lease's latest action of these kinds, or 0. `subject` is a column and its value.
pub(crate) fn latest(
    tables: &Tables,
    lease: &str,
    kinds: &[HistoryOutcome],
    subject: Option<(&str, &str)>,
) -> Select<i64> {
    let dialect = tables.dialect;
    let subject =
        subject.map(|(column, value)| format!(" AND h.{column} = {}", dialect.key(value)));
    let sql = format!(
        "SELECT COALESCE(MAX(h.started_at), 0) AS latest FROM {} \
         WHERE h.lease_name = {} AND h.fence_token = 0 AND h.outcome IN ({}){}",
        by_key(dialect, tables.history(), "h"),
        dialect.key(lease),
        join(kinds.iter().map(|kind| format!("'{}'", kind.as_str()))),
        subject.unwrap_or_default()
    );
    Select { sql, decode: |row| row.int("latest") }
}

/// Pauses or resumes the action's lease, and records the action if that is a change. The result is
/// whether it is recorded, now or by an earlier try. There is none if the lease has no row.
/// With `only_if`, nothing changes unless that condition holds.
pub(crate) fn set_pause(
    tables: &Tables,
    action: &Action,
    only_if: Option<&str>,
) -> Write<Option<bool>> {
    let dialect = tables.dialect;
    let leases = tables.leases();
    let is_row = format!("lease_name = {}", dialect.key(action.lease.as_str()));
    let reason = (action.kind == HistoryOutcome::Paused).then_some(Note(&action.reason));
    let reason = dialect.literal(&values!(reason: reason)["reason"]);
    let [old, new] = ["paused", &reason].map(|it| dialect.bytewise(&format!("COALESCE({it}, '')")));
    let set = |value: &str| {
        let primary = dialect.force_index("PRIMARY");
        format!("UPDATE {leases}{primary} SET paused = {value} WHERE {is_row}")
    };
    let mut is_change =
        format!("EXISTS (SELECT 1 FROM {leases} WHERE {is_row} AND {old} <> {new})");
    let entries = format!("FROM {} h WHERE {}", tables.history(), action.is_entry(dialect));
    let mut change = set(&reason);
    if let Some(condition) = only_if {
        is_change += &format!(" AND {condition}");
        change += &format!(" AND EXISTS (SELECT 1 {entries})");
    }
    // The first statement locks the row, so that of two equal actions only one is recorded.
    let sql = List::text(set("paused"))
        .and_text(insert(tables, std::slice::from_ref(action), &is_change))
        .and_text(change)
        .and_text(format!(
            "SELECT (SELECT COUNT(*) {entries}) AS recorded FROM {leases} WHERE {is_row}"
        ));
    // PostgreSQL's durable transaction returns a row of its own.
    Write { sql: sql.durable(true), decode: |row| Ok(row.int("recorded").ok().map(|it| it > 0)) }
}

/// Whether a job has had this name on this lease, or on any.
pub(crate) fn find_job(tables: &Tables, lease: Option<&LeaseName>, job: &str) -> Select<()> {
    let lease =
        lease.map(|lease| format!(" AND lease_name = {}", tables.dialect.key(lease.as_str())));
    let is_job = format!("job = {}{}", tables.dialect.key(job), lease.unwrap_or_default());
    let sql = format!(
        "SELECT 1 FROM (SELECT 1 AS one) one \
         WHERE EXISTS (SELECT 1 FROM {} WHERE is_shared IN (0, 1) AND {is_job}) \
            OR EXISTS (SELECT 1 FROM {} WHERE {is_job})",
        tables.names(),
        tables.work()
    );
    Select { sql, decode: |_| Ok(()) }
}
