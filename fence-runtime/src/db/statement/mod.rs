//! Is a statement a write? A `SELECT` that reports one row is no proof of one.

use self::tokens::{Token, tokens};
use crate::base::text::excerpt;

mod expression;
#[cfg(test)]
mod properties;
mod tokens;
pub(crate) mod transaction_end;
pub(crate) mod upsert;
pub(crate) mod upsert_counters;

/// The statements that may be a terminal write.
const WRITES: [&str; 5] = ["INSERT", "UPDATE", "DELETE", "MERGE", "REPLACE"];
/// What a statement behind WITH may be, besides those.
const READS: [&str; 3] = ["SELECT", "VALUES", "TABLE"];

/// What differs in how databases read a statement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Syntax {
    /// Comments nest; `$tag$ … $tag$` and `E'…\'…'` are strings.
    Postgres,
    /// `[…]` is a name.
    Sqlite,
    /// Strings are in single or double quotes and have backslashes; `#` begins a comment, `--` only
    /// before white space; what stands in `/*! … */` runs.
    MySql,
}

/// Why a statement cannot be a terminal write; `None`: it can.
pub(crate) fn why_not_a_write(sql: &str, syntax: Syntax) -> Option<String> {
    let mut outer = tokens(sql, syntax).filter(|token| token.depth == 0);
    let Some(first) = outer.find(Token::is_word) else {
        return Some("the statement is empty, or entirely in parentheses".into());
    };
    let verb = if first.is("WITH") { verb_after_with(&mut outer).unwrap_or(first) } else { first };
    if !WRITES.iter().any(|write| verb.is(write)) {
        return Some(format!(
            "{} is not a terminal write: pass one INSERT, UPDATE, DELETE, MERGE or REPLACE",
            excerpt(verb.text, 60).to_ascii_uppercase()
        ));
    }
    let has_second = outer.skip_while(|token| !token.is(";")).any(|token| !token.is(";"));
    has_second
        .then(|| "a terminal write is one statement: run the others through `executor()`".into())
}

/// Whether a MySQL statement has the modifier IGNORE. `IGNORE INDEX` is only a hint.
pub(crate) fn ignores_errors(sql: &str) -> bool {
    let mut pairs = tokens(sql, Syntax::MySql).zip(tokens(sql, Syntax::MySql).skip(1));
    pairs.any(|(token, next)| token.is("IGNORE") && !next.is("INDEX") && !next.is("KEY"))
}

/// `WITH update AS (…), merge AS (…) SELECT`: names may read like verbs.
fn verb_after_with<'s>(outer: impl Iterator<Item = Token<'s>>) -> Option<Token<'s>> {
    const BEFORE_A_NAME: [&str; 6] = [",", "RECURSIVE", "BY", "CYCLE", "SET", "USING"];
    let mut is_name = true;
    for token in outer.take_while(|token| !token.is(";")) {
        if !is_name && WRITES.iter().chain(&READS).any(|verb| token.is(verb)) {
            return Some(token);
        }
        is_name = (!is_name || token.is("RECURSIVE")) && BEFORE_A_NAME.iter().any(|w| token.is(w));
    }
    None
}

#[cfg(test)]
mod tests {
    use super::{Syntax, why_not_a_write};

    #[test]
    fn writes_are_writes() {
        for sql in [
            "UPDATE runs SET status = $1",
            "  insert into t values (1);",
            "-- first\nDELETE FROM t",
            "/* a /* nested */ comment */ REPLACE INTO t VALUES (1)",
            "WITH d AS (DELETE FROM a RETURNING *) INSERT INTO b SELECT * FROM d",
            "WITH RECURSIVE n(x) AS (VALUES (1) UNION SELECT x + 1 FROM n) UPDATE t SET a = 1",
            "WITH values AS (SELECT 1 AS id) UPDATE runs SET a = 1",
            "WITH \"select\" AS (SELECT 1), table (a) AS MATERIALIZED (SELECT 1) DELETE FROM runs",
            "MERGE INTO t USING s ON t.a = s.a WHEN MATCHED THEN DELETE",
            "UPDATE t SET a = 'x; SELECT 1' ; -- done; really",
            "UPDATE t SET a = $q$ ; SELECT $q$ WHERE b = $1",
            "UPDATE t SET a = 'it''s; fine'",
            "UPDATE \"a;b\" SET x = 1",
        ] {
            assert_eq!(why_not_a_write(sql, Syntax::Postgres), None, "{sql}");
        }
    }

    #[test]
    fn anything_else_is_not() {
        for (sql, part) in [
            ("SELECT 1", "SELECT"),
            ("", "empty"),
            ("-- only a comment", "empty"),
            ("CREATE TABLE t (a int)", "CREATE"),
            ("TRUNCATE t", "TRUNCATE"),
            ("EXPLAIN UPDATE t SET a = 1", "EXPLAIN"),
            ("WITH w AS (UPDATE t SET a = 1 RETURNING 1) SELECT count(*) FROM w", "SELECT"),
            ("WITH \"update\" AS (SELECT 1) SELECT * FROM \"update\"", "SELECT"),
            ("WITH replace AS (SELECT id FROM runs) SELECT * FROM replace", "SELECT"),
            (
                "WITH RECURSIVE a AS (SELECT 1), update (b) AS (SELECT 1) SELECT * FROM update",
                "SELECT",
            ),
            ("(SELECT 1)", "parentheses"),
            ("UPDATE t SET a = 1; SELECT 1", "one statement"),
            ("UPDATE t SET a = 1; /* x */ DELETE FROM t", "one statement"),
            ("COMMIT", "COMMIT"),
        ] {
            let why =
                why_not_a_write(sql, Syntax::Postgres).unwrap_or_else(|| panic!("{sql} passed"));
            assert!(why.contains(part), "{sql}: {why}");
        }
    }

    #[test]
    fn a_second_statement_is_found_in_each_dialect() {
        for (sql, syntax) in [
            ("UPDATE t SET v = 1 # 2 WHERE id = 9; UPDATE t SET v = 1", Syntax::Postgres),
            ("UPDATE t SET v = E'\\''; UPDATE t SET v = 1 --'", Syntax::Postgres),
            ("UPDATE t SET v = 1 WHERE n LIKE'\\'; UPDATE t SET v = 1 --'", Syntax::Postgres),
            ("UPDATE t SET v = 1 /* /* */; UPDATE t SET v = 1", Syntax::Sqlite),
            ("UPDATE t AS [a'b] SET v = 1; UPDATE t SET v = 1 --'", Syntax::Sqlite),
            ("UPDATE t SET v = $a$; UPDATE t SET v = 1", Syntax::Sqlite),
            ("UPDATE t SET v = '\\''; UPDATE t SET v = 1 -- '", Syntax::MySql),
            ("UPDATE t SET v = \"\\\"\"; UPDATE t SET v = 1 -- \"", Syntax::MySql),
            ("UPDATE t SET v = 1 # '\n; UPDATE t SET v = 1 -- '", Syntax::MySql),
            ("UPDATE t SET v = 2--1; UPDATE t SET v = 1", Syntax::MySql),
            ("UPDATE t SET v = 1 /*!; UPDATE t SET v = 1 */", Syntax::MySql),
            ("UPDATE t SET v = 1 /*M!100600 ; UPDATE t SET v = 1 */", Syntax::MySql),
            ("UPDATE t AS `a'b` SET v = 1; UPDATE t SET v = 1 -- '", Syntax::MySql),
        ] {
            let why = why_not_a_write(sql, syntax).unwrap_or_else(|| panic!("{sql} passed"));
            assert!(why.contains("one statement"), "{sql}: {why}");
        }
    }
}
