//! Splits a migration file at its `-- step` lines: see `migrations/README.md`.

/// Statements that run in one transaction.
pub(super) struct Part<'a> {
    pub(super) only_if: Option<Condition<'a>>,
    pub(super) sql: &'a str,
}

/// A column that must exist, or must not. MySQL and SQLite cannot express that in DDL.
pub(super) struct Condition<'a> {
    pub(super) table: &'a str,
    pub(super) column: &'a str,
    pub(super) exists: bool,
}

pub(super) fn parts(file: &str) -> Vec<Part<'_>> {
    let mut pieces = file.split("\n-- step");
    let first = pieces.next().map(|sql| Part { only_if: None, sql });
    let rest = pieces
        .filter_map(|piece| piece.split_once('\n'))
        .map(|(header, sql)| Part { only_if: condition(header), sql });
    let is_statement = |line: &str| !line.trim().is_empty() && !line.starts_with("--");
    first.into_iter().chain(rest).filter(|part| part.sql.lines().any(is_statement)).collect()
}

fn condition(header: &str) -> Option<Condition<'_>> {
    let (keyword, name) = header.trim().split_once(" column ")?;
    let (table, column) = name.split_once('.')?;
    Some(Condition { table, column, exists: keyword == "if" })
}
