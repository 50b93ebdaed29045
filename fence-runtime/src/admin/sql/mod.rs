//! The SQL of status, history and operator actions, written once for all databases.

use crate::db::{Dialect, List, Row, Tables, response::invalid, statement::Syntax};

pub(crate) mod actions;
pub(crate) mod closed;
pub(crate) mod conflicts;
pub(crate) mod delays;
pub(crate) mod failing;
pub(crate) mod failures;
#[cfg(feature = "cli")]
pub(crate) mod floors;
pub(crate) mod health;
pub(crate) mod history;
pub(crate) mod idle;
pub(crate) mod jobs;
pub(crate) mod open;
pub(crate) mod periods;
#[cfg(feature = "testing")]
pub(crate) mod phases;
pub(crate) mod ranking;
pub(crate) mod requests;
pub(crate) mod retire;
pub(crate) mod status;
pub(crate) mod steps;
pub(crate) mod unfinished;
pub(crate) mod units;
pub(crate) mod work;

/// SQL, and the function that decodes its rows.
pub(crate) struct Query<S, T> {
    pub(crate) sql: S,
    pub(crate) decode: fn(&Row) -> Result<T, sqlx::Error>,
}

pub(crate) type Select<T> = Query<String, T>;
/// The statements of one transaction. It is safe to run them twice.
pub(crate) type Write<T = ()> = Query<List, T>;

/// A table and its alias, for a subquery that finds a lease's rows. With statistics from before an
/// incident, MariaDB would read the whole table each time.
fn by_key(dialect: Dialect, table: String, alias: &str) -> String {
    format!("{table} {alias}{}", dialect.force_index("PRIMARY"))
}

/// A LEFT JOIN of the one row whose primary key meets `condition`.
///
/// If PostgreSQL expects few rows on the left, it may scan the whole table for each of them. A
/// subquery with a limit is planned apart, so it uses the index.
fn look_up(dialect: Dialect, table: String, alias: &str, columns: &str, condition: &str) -> String {
    let table = by_key(dialect, table, alias);
    if dialect.syntax() != Syntax::Postgres {
        return format!(" LEFT JOIN {table} ON {condition}");
    }
    let row = format!("SELECT {columns} FROM {table} WHERE {condition} LIMIT 1");
    format!(" LEFT JOIN LATERAL ({row}) {alias} ON true")
}

/// An inner join that searches `table` for each row on its left.
///
/// Keys that are newer than the statistics make a planner expect one row in the table. It would
/// start there, and read the whole left side for each row that it finds.
fn search(dialect: Dialect, table: String, alias: &str, columns: &str, condition: &str) -> String {
    if dialect.syntax() != Syntax::Postgres {
        // SQLite does not reorder this kind of join.
        return format!(" CROSS JOIN {table} {alias} ON {condition}");
    }
    let rows = format!("SELECT {columns} FROM {table} {alias} WHERE {condition} OFFSET 0");
    format!(" CROSS JOIN LATERAL ({rows}) {alias}")
}

fn join(items: impl Iterator<Item = String>) -> String {
    items.collect::<Vec<_>>().join(", ")
}

/// Whether one of these conditions holds.
fn any_of(tests: impl Iterator<Item = String>) -> String {
    format!("({})", Vec::from_iter(tests).join(" OR "))
}

/// `t.a AS a, t.b AS b`
fn columns(table: &str, names: &str) -> String {
    join(names.split_whitespace().map(|name| format!("{table}.{name} AS {name}")))
}

fn keys(dialect: Dialect, names: &[String]) -> String {
    join(names.iter().map(|name| dialect.key(name)))
}

/// A prefix test as a range, which an index serves and which has no wildcards.
fn starts_with(dialect: Dialect, column: &str, prefix: &str) -> String {
    format!("{column} >= {}{}", dialect.key(prefix), up_to_prefix(dialect, column, prefix))
}

fn up_to_prefix(dialect: Dialect, column: &str, prefix: &str) -> String {
    let mut end = prefix.trim_end_matches(char::MAX).to_owned();
    let Some(last) = end.pop() else { return String::new() };
    end.extend((last..=char::MAX).nth(1));
    format!(" AND {column} < {}", dialect.key(&end))
}
