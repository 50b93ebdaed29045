//! Finds the statements with which MySQL and MariaDB end a transaction.
//!
//! These servers commit before they run TRUNCATE or DDL, even if that statement then fails. The
//! check reads only leading keywords, and accepts whatever it is not sure about.

use super::{Syntax, tokens::tokens};

/// As in `SET SESSION autocommit = 1`.
const LONGEST_PHRASE: usize = 5;

/// Returns the first keyword of a statement in `sql` that would end the transaction.
pub(crate) fn ending_keyword(sql: &str) -> Option<String> {
    // The server's settings and version decide where a statement with one of these ends.
    let is_ambiguous = || ["\\'", "\\\"", "/*!", "/*M!"].iter().any(|it| sql.contains(it));
    let may_have_more = may_have_second_statement(sql) && !is_ambiguous();
    let mut rest = tokens(sql, Syntax::MySql).peekable();
    loop {
        let statement = std::iter::from_fn(|| rest.next_if(|token| !token.is(";")));
        let words = statement.take(LONGEST_PHRASE).map(|token| token.text.to_ascii_uppercase());
        let words = Vec::from_iter(words);
        let phrase = Vec::from_iter(words.iter().map(String::as_str));
        if ends_transaction(&phrase) {
            return words.into_iter().next();
        }
        if !may_have_more || is_compound(&phrase) {
            return None;
        }
        rest.find(|token| token.is(";"))?;
    }
}

/// Finding the end of a long statement takes milliseconds, which a final `;` should not cost.
fn may_have_second_statement(sql: &str) -> bool {
    let Some((_, rest)) = sql.split_once(';') else { return false };
    rest.contains(';') || tokens(rest, Syntax::MySql).next().is_some()
}

fn ends_transaction(phrase: &[&str]) -> bool {
    match phrase {
        // Anything but a word starts a comment that only some versions run.
        ["CREATE", "OR", "REPLACE", object, ..] | ["CREATE" | "DROP", object, ..] => {
            object.starts_with(char::is_alphabetic) && !matches!(*object, "TEMPORARY" | "PREPARE")
        }
        ["TRUNCATE" | "ALTER" | "RENAME" | "GRANT" | "REVOKE", ..]
        | ["OPTIMIZE" | "REPAIR" | "FLUSH", ..]
        | ["ANALYZE" | "CHECK" | "LOCK", "TABLE" | "TABLES" | "LOCAL" | "NO_WRITE_TO_BINLOG", ..]
        | ["COMMIT", ..]
        | ["BEGIN" | "ROLLBACK"]
        | ["BEGIN" | "ROLLBACK", "WORK"]
        | ["START", "TRANSACTION", ..]
        | ["SET", "AUTOCOMMIT", "=", "1" | "ON" | "TRUE"]
        | ["SET", "SESSION", "AUTOCOMMIT", "=", "1" | "ON" | "TRUE"] => true,
        _ => false,
    }
}

/// MariaDB allows a block outside of a routine. The statements in it may never run.
fn is_compound(phrase: &[&str]) -> bool {
    matches!(
        phrase,
        ["BEGIN" | "DECLARE" | "IF" | "CASE" | "LOOP" | "WHILE" | "REPEAT" | "FOR", ..]
            | [_, ":", ..]
    )
}

#[test]
fn a_final_semicolon_starts_no_search_for_another_statement() {
    for sql in ["DO 1", "DO 1;", "DO 1 ;\r\n", "DO 1; -- done", "DO 1; /* done */"] {
        assert!(!may_have_second_statement(sql), "{sql}");
    }
    for sql in ["DO 1; COMMIT", "DO ';#'; COMMIT", "DO 1; -- now\nCOMMIT"] {
        assert_eq!(ending_keyword(sql).as_deref(), Some("COMMIT"), "{sql}");
    }
}
