//! An operator's transitions of work rows: request, dismiss, cancel, and split a range. Each
//! changes a batch of rows with a few statements. All but `cancel` skip the rows that have changed
//! since they were read.

use super::{
    Select, Tables, Write,
    actions::{self, Action},
    any_of, by_key, join,
};
use crate::{
    db::{Dialect, List},
    work::{
        plan::rows::{NEW, WorkKind, WorkRow, new_version},
        sql::Columns,
    },
};

/// How many parts of ranges one statement inserts.
const PARTS_AT_ONCE: usize = 200;
/// How many keys of other jobs one split looks at.
const MOST_TAKEN_KEYS: usize = 10_000;

fn is_row(dialect: Dialect, row: &WorkRow) -> String {
    format!(
        "lease_name = {} AND work_key = {}",
        dialect.key(&row.lease_name),
        dialect.key(&row.work_key)
    )
}

/// Sets these columns to each row's values, and others by `set`. MySQL assigns from left to right,
/// so `set` must not read a column after it has written it.
fn update(tables: &Tables, rows: &[&WorkRow], columns: &[&str], set: &str) -> String {
    let dialect = tables.dialect;
    let values = Vec::from_iter(rows.iter().map(|row| (is_row(dialect, row), row.values())));
    let by_row = join(columns.iter().map(|column| {
        let new = Vec::from_iter(values.iter().map(|(_, it)| dialect.literal(&it[*column])));
        // The server tests the branches in turn, for each row. Most columns need none.
        if let [first, rest @ ..] = &new[..]
            && rest.iter().all(|value| value == first)
        {
            return format!("{column} = {first}");
        }
        let cases =
            values.iter().zip(new).map(|((is_row, _), it)| format!(" WHEN {is_row} THEN {it}"));
        format!("{column} = CASE{} END", String::from_iter(cases))
    }));
    let is_read = any_of(
        rows.iter().map(|row| format!("{} AND version = {}", is_row(dialect, row), row.version)),
    );
    format!("UPDATE {} SET {by_row}, {set} WHERE {is_read}", tables.work())
}

/// Follows the statements that give rows this version. Returns the IDs of the actions whose rows
/// have it, now or in an earlier try whose response was lost.
fn record(tables: &Tables, sql: List, actions: &[Action], version: i64) -> Write<String> {
    let is_stored = format!(
        "(SELECT w.version FROM {} WHERE w.lease_name = v.lease_name AND w.work_key = v.work_key) \
         = {version}",
        by_key(tables.dialect, tables.work(), "w")
    );
    let recorded = any_of(actions.iter().map(|it| it.is_entry(tables.dialect)));
    let sql = sql
        .and_text(actions::insert(tables, actions, &is_stored))
        .and_text(format!("SELECT h.id AS recorded FROM {} h WHERE {recorded}", tables.history()));
    // PostgreSQL's durable transaction returns a row of its own.
    Write { sql: sql.durable(true), decode: |row| Ok(row.text("recorded").unwrap_or_default()) }
}

/// Closes work without running it. Its steps stay. The rows have their new `cause` and `outcome`.
pub(crate) fn dismiss(tables: &Tables, rows: &[WorkRow], actions: &[Action]) -> Write<String> {
    let (version, now) = (new_version(), tables.dialect.now());
    let set =
        format!("state = 'dismissed', request_id = NULL, updated_at = {now}, version = {version}");
    let sql = update(tables, &Vec::from_iter(rows), &["cause", "outcome"], &set);
    record(tables, List::text(sql), actions, version)
}

/// Dismisses work in whatever state it is by now, so that neither a start nor a failure escapes it.
/// A start that has read the row earlier finds another version, and does not happen. Without a
/// retention, `once` work is not pruned by replicas of 0.3 either.
///
/// `only_as_read` spares a row whose [state](crate::admin::shown) has changed.
pub(crate) fn cancel(
    tables: &Tables,
    rows: &[&WorkRow],
    actions: &[Action],
    only_as_read: bool,
) -> Write<String> {
    let dialect = tables.dialect;
    let (version, now) = (new_version(), dialect.now());
    let is_selected = any_of(rows.iter().map(|row| {
        let is_as_read = if !only_as_read {
            String::new()
        } else if row.is_open() {
            let at = row.requested_at.unwrap_or(0);
            format!(" AND state IN ('waiting', 'running') AND COALESCE(requested_at, 0) = {at}")
        } else {
            format!(" AND version = {}", row.version)
        };
        let key = dialect.key(&row.completion_key);
        format!("{} AND completion_key = {key}{is_as_read}", is_row(dialect, row))
    }));
    let sql = format!(
        "UPDATE {} SET outcome = CASE WHEN state = 'running' THEN 'revoked' ELSE outcome END, \
            state = 'dismissed', cause = 'cancelled', request_id = NULL, \
            retention = CASE WHEN kind <> 'once' THEN retention END, \
            retry_at = COALESCE(retry_at, {now}), updated_at = {now}, version = {version} \
         WHERE {is_selected} AND units = 1 \
            AND (state <> 'dismissed' OR COALESCE(cause, '') <> 'cancelled')",
        tables.work()
    );
    record(tables, List::text(sql), actions, version)
}

/// Inserts the row of `once` work, unless that work has one or is done.
pub(crate) fn add_once(tables: &Tables, row: WorkRow) -> Write {
    let (work, is_row) = (tables.work(), is_row(tables.dialect, &row));
    let is_new = format!(
        "NOT EXISTS (SELECT 1 FROM {work} WHERE {is_row}) \
         AND NOT EXISTS (SELECT 1 FROM {} WHERE {is_row})",
        tables.done()
    );
    let sql = WorkRow::insert(
        tables.dialect,
        &work,
        &[WorkRow { version: new_version(), ..row }],
        &is_new,
    );
    Write { sql: List::text(sql), decode: |_| Ok(()) }
}

/// Makes work due now, with all its attempts. The rows have their new `cause`, `ordinal` and
/// request columns. A single row may be new, and is then added only if `add_if` holds. With
/// `afresh`, its steps are deleted.
pub(crate) fn request(
    tables: &Tables,
    rows: &[WorkRow],
    actions: &[Action],
    afresh: bool,
    add_if: Option<&str>,
) -> Write<String> {
    let (work, version) = (tables.work(), new_version());
    let mut sql = match (rows, actions) {
        ([row], [action]) if row.version == NEW => {
            add(tables, WorkRow { version, ..row.clone() }, action, add_if)
        }
        _ => {
            let set = format!(
                "state = CASE WHEN state = 'running' THEN state ELSE 'waiting' END, \
                 forgiven_attempts = CASE WHEN kind = 'continuous' THEN 0 ELSE attempts END, \
                 backoff = NULL, retry_at = {}, version = {version}, \
                 max_attempts = NULLIF(max_attempts, 0)",
                tables.dialect.now()
            );
            let columns = [
                "cause",
                "ordinal",
                "request_id",
                "request_kind",
                "request_reason",
                "requested_at",
            ];
            List::text(update(tables, &Vec::from_iter(rows), &columns, &set))
        }
    };
    for row in rows.iter().filter(|_| afresh) {
        sql = sql.and_text(format!(
            "DELETE FROM {} WHERE {is_row} \
             AND EXISTS (SELECT 1 FROM {work} WHERE {is_row} AND version = {version})",
            tables.steps(),
            is_row = is_row(tables.dialect, row)
        ));
    }
    record(tables, sql, actions, version)
}

/// Inserts a request's row, unless its key has one. A job has one pending extra run at most.
fn add(tables: &Tables, row: WorkRow, action: &Action, only_if: Option<&str>) -> List {
    let dialect = tables.dialect;
    let (work, lease, id) =
        (tables.work(), dialect.key(&row.lease_name), row.schedule_id.unwrap_or(0));
    let same = match row.kind {
        WorkKind::Extra => {
            // One with a cause is the retry of an earlier extra run, which is other work.
            format!(
                "w.schedule_id = {id} AND w.kind = 'extra' AND w.request_id IS NOT NULL \
                 AND w.cause IS NULL"
            )
        }
        _ => "w.work_key = v.work_key".to_owned(),
    };
    // A scheduler may already have finished the request of an earlier try.
    let is_new = format!(
        "NOT EXISTS (SELECT 1 FROM {work} w WHERE w.lease_name = {lease} AND {same}) \
         AND NOT EXISTS (SELECT 1 FROM {} h WHERE {}){}",
        tables.history(),
        action.is_entry(dialect),
        only_if.map(|condition| format!(" AND {condition}")).unwrap_or_default()
    );
    // Locks the schedule, so that two operators cannot both find no such row.
    let lock = format!(
        "UPDATE {} SET updated_at = updated_at WHERE lease_name = {lease} AND schedule_id = {id}",
        tables.schedules()
    );
    List::text(lock).and_text(WorkRow::insert(dialect, &work, &[row], &is_new))
}

/// Deletes a row whose work is done.
pub(crate) fn remove(tables: &Tables, row: &WorkRow) -> Write {
    let sql = format!(
        "DELETE FROM {} WHERE {} AND version = {}",
        tables.work(),
        is_row(tables.dialect, row),
        row.version
    );
    Write { sql: List::text(sql), decode: |_| Ok(()) }
}

/// A key of another job that sorts between the keys of a range.
pub(crate) struct TakenKey {
    pub(crate) lease: String,
    pub(crate) range_key: String,
    pub(crate) key: String,
}

/// The keys after a range's first for which another schedule has a row or a completion record.
pub(crate) fn taken_keys(tables: &Tables, ranges: &[&WorkRow]) -> Select<TakenKey> {
    let work = tables.work();
    let is_selected = any_of(ranges.iter().map(|row| {
        let lease = tables.dialect.key(&row.lease_name);
        format!("r.lease_name = {lease} AND r.work_key = {}", tables.dialect.key(&row.work_key))
    }));
    let keys_in = |table: &str| {
        format!(
            "SELECT r.lease_name AS lease_name, r.work_key AS range_key, o.work_key AS taken_key \
             FROM {work} r JOIN {table} o ON o.lease_name = r.lease_name \
                AND o.work_key > r.work_key AND o.work_key <= r.last_key \
             WHERE {is_selected}"
        )
    };
    // A completion record has no job. On a lease with one schedule, it is the range's own.
    let sql = format!(
        "{} AND o.schedule_id <> r.schedule_id UNION {} AND EXISTS (SELECT 1 FROM {} s \
            WHERE s.lease_name = r.lease_name AND s.schedule_id <> r.schedule_id) \
         LIMIT {MOST_TAKEN_KEYS}",
        keys_in(&work),
        keys_in(&tables.done()),
        tables.schedules()
    );
    Select {
        sql,
        decode: |row| {
            Ok(TakenKey {
                lease: row.text("lease_name")?,
                range_key: row.text("range_key")?,
                key: row.text("taken_key")?,
            })
        },
    }
}

/// Replaces each range by its parts, which are in order. The first keeps the range's row.
pub(crate) fn split(tables: &Tables, ranges: &[Vec<WorkRow>]) -> Write {
    let dialect = tables.dialect;
    let (work, mut sql) = (tables.work(), List::default());
    let firsts = Vec::from_iter(ranges.iter().filter_map(|parts| parts.first()));
    // A part is inserted only if the first of its range has the part's version.
    let versions = Vec::from_iter(ranges.iter().map(|_| new_version()));
    let cases = firsts
        .iter()
        .zip(&versions)
        .map(|(row, it)| format!(" WHEN {} THEN {it}", is_row(dialect, row)));
    let set = format!("version = CASE{} END", String::from_iter(cases));
    sql = sql.and_text(update(
        tables,
        &firsts,
        &["period_end", "next_due_at", "last_key", "units"],
        &set,
    ));
    // If another job takes a range's first key meanwhile, the insert fails and undoes the split.
    let is_split = format!(
        "EXISTS (SELECT 1 FROM {work} r WHERE r.lease_name = v.lease_name AND r.work_key IN ({}) \
            AND r.version = v.version) \
         AND (SELECT 1 FROM {} WHERE w.lease_name = v.lease_name AND w.work_key = v.work_key \
            AND (v.units = 1 OR w.version = v.version)) IS NULL",
        join(firsts.iter().map(|row| dialect.key(&row.work_key))),
        by_key(dialect, tables.work(), "w")
    );
    let rest = ranges.iter().zip(versions).flat_map(|(parts, version)| {
        parts.iter().skip(1).map(move |part| WorkRow { version, ..part.clone() })
    });
    for parts in Vec::from_iter(rest).chunks(PARTS_AT_ONCE) {
        sql = sql.and_text(WorkRow::insert(dialect, &work, parts, &is_split));
    }
    Write { sql, decode: |_| Ok(()) }
}
