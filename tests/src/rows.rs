//! SQL that inserts rows into fence's tables, for tests in which no replica writes them.
//!
//! A row is given as `column=value` pairs with `, ` between them. The values are SQL, and later
//! pairs replace earlier ones.

use std::collections::BTreeMap;

/// An active job `bill` with a scheduler. It is not required, and has had no occurrence.
const SCHEDULE: &str = "schedule_id=1, job='bill', state='active', state_since=0, \
    schedule='every 1d', required=0, allows_extra_runs=1, catch_up=0, has_max_runtime=0, \
    has_scheduler=1, ordinal=0, on_track_at=0, version=1, updated_at=0";

/// The latest occurrence of [`SCHEDULE`], before its first attempt.
const WORK: &str = "work_key='k', job='bill', kind='occurrence', schedule_id=1, state='waiting', \
    required=0, has_steps=0, has_scheduler=1, schedule='every 1d', period_start=1, period_end=2, \
    first_due_at=2, next_due_at=3, units=1, ordinal=0, attempts=0, forgiven_attempts=0, \
    backoff=0, retry_at=2, version=1, updated_at=0";

/// Pairs that turn a [`work`] row into required `once` work without a scheduler.
pub const ONCE: &str = "kind='once', required=1, has_scheduler=0, schedule_id=NULL, \
    schedule=NULL, period_start=NULL, period_end=NULL, first_due_at=NULL, next_due_at=NULL, \
    last_key=NULL, ordinal=NULL";

/// Pairs that turn a [`work`] row into required work that was given up.
pub const UNFINISHED: &str = "state='unfinished', cause='given_up', required=1, ordinal=NULL";

/// Pairs that turn a [`work`] row into optional work that was given up.
pub const DROPPED: &str = "state='dropped', cause='given_up', ordinal=NULL";

type Row<'a> = BTreeMap<&'a str, &'a str>;

fn parse<'a>(defaults: &'a str, pairs: &'a str) -> Row<'a> {
    defaults.split(", ").chain(pairs.split(", ")).filter_map(|it| it.split_once('=')).collect()
}

fn statement(table: &str, lease: &str, row: Row<'_>) -> String {
    let (columns, values): (Vec<_>, Vec<_>) = row.into_iter().unzip();
    let (columns, values, lease) = (columns.join(","), values.join(","), lease.replace('\'', "''"));
    format!("INSERT INTO fenced_job_{table} (lease_name, {columns}) VALUES ('{lease}', {values})")
}

/// A row of `fenced_job_{table}`.
pub fn insert(table: &str, lease: &str, pairs: &str) -> String {
    statement(table, lease, parse("", pairs))
}

/// A schedule row and its name, in two statements. By default it is the daily job `bill`.
pub fn schedule(lease: &str, pairs: &str) -> String {
    let row = parse(SCHEDULE, pairs);
    let mut name = parse("", "is_shared=0, bound_at=0");
    name.extend(["job", "schedule_id"].map(|column| (column, row[column])));
    format!("{}; {}", statement("schedules", lease, row), statement("names", lease, name))
}

/// A work row. By default it is the waiting occurrence `k` of the default [`schedule`].
pub fn work(lease: &str, pairs: &str) -> String {
    let mut row = parse(WORK, pairs);
    let key = row["work_key"];
    for column in ["completion_key", "last_key"] {
        row.entry(column).or_insert(key);
    }
    statement("work", lease, row)
}
