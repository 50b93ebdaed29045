//! Runs a statement for many leases at once, over arrays of their values. Starting a statement
//! costs the server more than writing one row.
//!
//! Only the statement for one lease is written down. It is an UPDATE without a subquery before its
//! WHERE, or an INSERT with a SELECT, and it concerns the rows of `$lease`.

use std::fmt::{NumBuffer, Write};

use crate::db::{
    List, Statement, Tables, Values,
    named::{Item, Template},
    values::Value,
};

/// Fewer leases are cheaper one by one.
const SMALLEST_SET: usize = 4;

/// A set locks its rows table by table, and other transactions go lease by lease. So it must give
/// up a wait before the server would find a deadlock, which by default takes a second.
const LIMIT_LOCK_WAIT: &str = "SET LOCAL lock_timeout = '100ms'";

const OR_SKIP: &str = " ON CONFLICT DO NOTHING";

/// See [`Leases::as_set`](crate::db::Leases::as_set). It sends the first statement of each list,
/// then the second of each, and so on.
pub(super) fn combine(tables: &Tables, lists: &[&List]) -> Option<List> {
    if lists.len() < SMALLEST_SET {
        return None;
    }
    let mut combined = List::text(LIMIT_LOCK_WAIT);
    for position in 0..lists.iter().map(|list| list.items.len()).max()? {
        let mut sets: Vec<(Statement, Vec<&Values>)> = Vec::new();
        for item in lists.iter().filter_map(|list| list.items.get(position)) {
            let Item::Named(statement, values) = item else { return None };
            match sets.iter_mut().find(|(known, _)| known == statement) {
                Some((_, rows)) => rows.push(values),
                None => sets.push((*statement, vec![values])),
            }
        }
        for (statement, rows) in sets {
            let set = statement.derived(statement.set_name?, tables, |it| for_set(it, rows[0]));
            combined = combined.and(&[set], &arrays(&statement.template(tables), &rows));
        }
    }
    Some(combined)
}

/// The same statement with an array for each parameter. `example` shows their types.
///
/// The plan is cached, and may be made while the table is empty. `ANY` and `OFFSET 0` rule out the
/// joins that would read the whole table. `CASE` keeps a join from running the subqueries of the
/// condition for each pair of rows.
fn for_set(single: &Template, example: &Values) -> String {
    let columns = single.distinct.iter().map(|name| {
        let kind = if let Value::Int(_) = example[name] { "bigint" } else { "text" };
        format!("unnest(CAST(${name} AS {kind}[])) AS v_{name}")
    });
    let rows = format!("(SELECT {}) v", Vec::from_iter(columns).join(", "));
    let sql = single.fill(|name| format!("v_{name}"));
    if sql.starts_with("UPDATE") {
        let (update, condition) = sql.split_once(" WHERE ").unwrap_or_default();
        return format!(
            "{update} FROM {rows} \
             WHERE lease_name = ANY (CAST((SELECT CAST($lease AS text[])) AS text[])) \
             AND lease_name = v_lease AND CASE WHEN lease_name = v_lease THEN {condition} END \
             RETURNING lease_name AS changed_lease"
        );
    }
    let (insert, select) = sql.split_once(" SELECT ").unwrap_or_default();
    let (select, or_skip) = select.split_at(select.trim_end_matches(OR_SKIP).len());
    format!(
        "{insert} SELECT r.* FROM {rows}, LATERAL (SELECT {select} OFFSET 0) r{or_skip} \
         RETURNING lease_name AS changed_lease"
    )
}

/// For each parameter, the text of an array with its value from each row.
fn arrays(single: &Template, rows: &[&Values]) -> Values {
    let parameters = single.distinct.iter().filter_map(|name| rows[0].entry(name));
    let arrays = parameters.map(|(name, first)| {
        let text = Some(array(rows.iter().map(|row| &row[*name])).into());
        (*name, if let Value::Note(_) = first { Value::Note(text) } else { Value::Key(text) })
    });
    Values(arrays.collect())
}

/// Text is always quoted, so that only a quote and a backslash are special in it.
fn array<'v>(items: impl Iterator<Item = &'v Value>) -> String {
    let mut text = String::from("{");
    for (at, item) in items.enumerate() {
        text.extend((at > 0).then_some(','));
        match item {
            Value::Int(Some(number)) => text.push_str(number.format_into(&mut NumBuffer::new())),
            Value::Key(Some(item)) | Value::Note(Some(item)) => {
                let _ = write!(text, "\"{}\"", item.replace('\\', "\\\\").replace('"', "\\\""));
            }
            // No statement with a form for a set has a secret.
            _ => text.push_str("NULL"),
        }
    }
    text + "}"
}
