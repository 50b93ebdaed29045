//! `INSERT … ON DUPLICATE KEY UPDATE` on MySQL and MariaDB.
//!
//! sqlx sets `CLIENT_FOUND_ROWS`, so the server counts a duplicate that it leaves unchanged like an
//! inserted row. That is right for an update to equal values, but not for `UPDATE id = id`, which
//! is how these servers spell `DO NOTHING`. Such a statement is made to count its duplicates.

use super::{
    Dialect,
    tokens::{Token, tokens},
};

/// An upsert whose row count does not prove a write.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Upsert {
    /// Every column is assigned to itself. This equivalent statement counts the duplicates.
    Skips(String),
    /// An expression or `IGNORE` decides whether a column keeps its value.
    Conditional,
}

/// Runs before the statement of [`Upsert::Skips`].
pub(crate) const RESET_SKIPPED: &str = "SET @fence_skipped = 0";
/// Runs after it.
pub(crate) const SELECT_SKIPPED: &str = "SELECT CAST(@fence_skipped AS UNSIGNED) AS skipped";

/// Expressions that return one of their operands.
const CHOOSES: [&str; 7] =
    ["IF", "CASE", "COALESCE", "IFNULL", "GREATEST", "LEAST", "LAST_INSERT_ID"];

impl Upsert {
    pub(crate) fn of(sql: &str, dialect: Dialect) -> Option<Self> {
        if dialect != Dialect::MySql {
            return None;
        }
        let verb = tokens(sql, dialect).next()?;
        let ignores = tokens(sql, dialect).take(3).any(|token| token.is("IGNORE"));
        if !verb.is("INSERT") {
            return (verb.is("UPDATE") && ignores).then_some(Self::Conditional);
        }
        let mut rest = tokens(sql, dialect);
        let mut after_key = false;
        rest.find(|token| {
            std::mem::replace(&mut after_key, token.is("KEY")) && token.is("UPDATE")
        })?;
        // `:` is the first half of `:=`.
        let clause: Vec<_> = rest
            .take_while(|token| !token.is(";") && !token.is("RETURNING"))
            .filter(|token| !["(", ")", ":"].contains(&token.text))
            .collect();
        let assignments = clause.split(|token| token.depth == 0 && token.is(",")).map(|tokens| {
            let (column, value) = tokens.split_at(tokens.iter().position(|token| token.is("="))?);
            Some((column.last()?, &value[1..]))
        });
        let (assignments, table) = (assignments.collect::<Option<Vec<_>>>()?, table(sql));

        // `column`, `table.column` or `database.table.column`, and not that of another table.
        let keeps = |(column, value): &(&Token, &[Token])| {
            let Some((last, path)) = value.split_last() else { return false };
            let path: Vec<_> = path.iter().map(name).collect();
            // Only without parentheses: `uuid = UUID()` is a call.
            let is_call = tokens(&sql[end(last)..], dialect).next().is_some_and(|t| t.is("("));
            is_column(last, column) && table.ends_with(&path) && !is_call
        };
        if assignments.iter().all(keeps) {
            let value = assignments.first()?.1;
            let (start, end) = (value.first()?.start, end(value.last()?));
            let (before, own, after) = (&sql[..start], &sql[start..end], &sql[end..]);
            let counted = format!("IF(@fence_skipped := @fence_skipped + 1, {own}, {own})");
            return Some(Self::Skips(format!("{before}{counted}{after}")));
        }
        let may_keep = |(column, value): &(&Token, &[Token])| {
            value.first().is_some_and(|token| CHOOSES.iter().any(|word| token.is(word)))
                && value.windows(2).any(|pair| !pair[0].is("VALUES") && is_column(&pair[1], column))
        };
        (ignores || assignments.iter().any(may_keep)).then_some(Self::Conditional)
    }
}

/// What may qualify a column of the target table: `["database", ".", "table", "."]`.
fn table(sql: &str) -> Vec<&str> {
    const BEFORE: [&str; 6] =
        ["INSERT", "LOW_PRIORITY", "DELAYED", "HIGH_PRIORITY", "IGNORE", "INTO"];
    let rest = tokens(sql, Dialect::MySql).skip_while(|token| BEFORE.iter().any(|w| token.is(w)));
    let mut path: Vec<_> = rest.take(3).map(|token| name(&token)).collect();
    if path.get(1) != Some(&".") {
        path.truncate(1);
    }
    path.push(".");
    path
}

/// Double quotes stay: they make a name only if both sides of an assignment have them.
fn name<'s>(token: &Token<'s>) -> &'s str {
    token.text.trim_matches('`')
}

fn is_column(token: &Token, column: &Token) -> bool {
    !token.text.starts_with(|c: char| c.is_ascii_digit())
        && name(token).eq_ignore_ascii_case(name(column))
}

fn end(token: &Token) -> usize {
    token.start + token.text.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_assignments_of_a_column_to_itself_skip() {
        let skips = |update: &str| {
            let sql = format!("INSERT IGNORE d.t SELECT * FROM s ON DUPLICATE KEY UPDATE {update}");
            matches!(Upsert::of(&sql, Dialect::MySql), Some(Upsert::Skips(_)))
        };
        for update in ["a=a", "t.a = `A`", "a = d.t.a, b = t.b;", "\"a\" = \"a\"", "a = /**/ (a)"] {
            assert!(skips(update), "{update}");
        }
        for value in ["s.a", "e.t.a", "'a'", "\"a\"", "@a", "-a", "a + 1", "a()", "VALUES(a)", ""] {
            assert!(!skips(&format!("a = {value}")), "{value}");
            assert!(!skips(&format!("b = b, a = {value}")), "{value}");
        }
    }
}
