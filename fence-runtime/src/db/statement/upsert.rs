//! `INSERT … ON DUPLICATE KEY UPDATE` on MySQL and MariaDB.
//!
//! sqlx sets `CLIENT_FOUND_ROWS`, so the server counts a duplicate that it leaves unchanged like an
//! inserted row. That is right for an update to equal values. It is wrong for `UPDATE id = id` and
//! `UPDATE v = IF(…, …, v)`, which is how these servers spell `DO NOTHING` and `DO UPDATE … WHERE`.
//! Such a statement is made to count the rows that it keeps.

use std::ops::Range;

use super::{
    Syntax,
    expression::{Expression, split_list},
    tokens::{Token, tokens},
};

/// A statement whose row count does not prove a write.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Upsert {
    /// Every column is assigned to itself. This equivalent statement counts the duplicates.
    Skips(String),
    /// An `IF` or `CASE` can keep the row. This equivalent statement counts how often it does.
    Guarded(String),
    /// `IGNORE`, or a condition that is mixed with another function, can keep the row.
    Uncountable,
}

/// Runs before a statement that counts.
pub(crate) const RESET_SKIPPED: &str = "SET @fence_skipped = 0";
/// Runs after it.
pub(crate) const SELECT_SKIPPED: &str = "SELECT CAST(@fence_skipped AS UNSIGNED) AS skipped";

/// How deeply expressions may be nested. It limits the recursion.
const MAX_DEPTH: usize = 64;

/// What an assignment's value does to its column.
#[derive(Debug, PartialEq, Eq)]
enum Effect {
    Replaces,
    /// It is the old value or a new one, as with `GREATEST`. That counts as a write.
    Merges,
    /// It is the old value unless that is NULL, as with `COALESCE(column, …)`. That is a write too.
    Fills,
    /// It is the column itself, at this place in the statement.
    Keeps(Range<usize>),
    /// It is a condition, and these branches leave the column as it is.
    Guards(Vec<Range<usize>>),
    /// A condition can keep the old value, but has no branch at which to count that.
    MayKeep,
}

impl Upsert {
    pub(crate) fn of(sql: &str, syntax: Syntax) -> Option<Self> {
        if syntax != Syntax::MySql {
            return None;
        }
        let Some(effects) = effects(sql) else {
            return has_ignore_after(sql, "UPDATE").then_some(Self::Uncountable);
        };
        if let Some(Effect::Keeps(first)) = effects.first()
            && effects.iter().all(|effect| matches!(effect, Effect::Keeps(_)))
        {
            return Some(Self::Skips(counting(sql, std::slice::from_ref(first))));
        }
        if has_ignore_after(sql, "INSERT") {
            return Some(Self::Uncountable);
        }
        // Beside an unconditional assignment, a condition guards only its column, and not the row.
        if effects.contains(&Effect::Replaces) {
            return None;
        }
        // One counter is enough: if another assignment changes the row, the server counts it twice,
        // so it stays a write.
        for effect in &effects {
            if let Effect::Guards(branches) = effect {
                return Some(Self::Guarded(counting(sql, branches)));
            }
        }
        effects.contains(&Effect::MayKeep).then_some(Self::Uncountable)
    }
}

/// Whether an upsert has one list of values, or the form `INSERT … SET`.
pub(crate) fn inserts_one_row(sql: &str) -> bool {
    let outer = tokens(sql, Syntax::MySql).filter(|token| token.depth == 0);
    let head = Vec::from_iter(outer.take_while(|token| !token.is("UPDATE")));
    let has = |word| head.iter().any(|token| token.is(word));
    !has("SELECT") && (has("SET") || (has("VALUES") || has("VALUE")) && !has(","))
}

fn has_ignore_after(sql: &str, verb: &str) -> bool {
    let mut previous_is_verb = false;
    let mut words = tokens(sql, Syntax::MySql).filter(|token| !is_modifier(token));
    words
        .any(|token| std::mem::replace(&mut previous_is_verb, token.is(verb)) && token.is("IGNORE"))
}

fn is_modifier(token: &Token) -> bool {
    ["LOW_PRIORITY", "DELAYED", "HIGH_PRIORITY"].iter().any(|word| token.is(word))
}

/// One for each assignment after `ON DUPLICATE KEY UPDATE`. `None` if there is no such clause.
fn effects(sql: &str) -> Option<Vec<Effect>> {
    let mut rest = tokens(sql, Syntax::MySql);
    rest.next().filter(|verb| verb.is("INSERT"))?;
    let mut after_key = false;
    rest.find(|token| std::mem::replace(&mut after_key, token.is("KEY")) && token.is("UPDATE"))?;
    let clause = rest.take_while(|token| !token.is(";") && !token.is("RETURNING"));
    // `:` is the first half of `:=`.
    let clause = Vec::from_iter(clause.filter(|token| !token.is(":")));
    let table = table(sql);
    let effects = split_list(&clause).into_iter().map(|assignment| {
        let at = assignment.iter().position(|token| token.is("="))?;
        let column = Column { table: &table, name: assignment[..at].last()? };
        Some(column.effect_of(&assignment[at + 1..], MAX_DEPTH))
    });
    effects.collect()
}

/// The target of an assignment.
struct Column<'a> {
    table: &'a [&'a str],
    name: &'a Token<'a>,
}

impl Column<'_> {
    fn effect_of(&self, value: &[Token], depth_left: usize) -> Effect {
        let Some(depth_left) = depth_left.checked_sub(1) else { return Effect::MayKeep };
        let effects_of = |parts: Vec<&[Token]>| {
            Vec::from_iter(parts.into_iter().map(|part| self.effect_of(part, depth_left)))
        };
        match Expression::of(value) {
            Expression::Parentheses(inner) => self.effect_of(inner, depth_left),
            Expression::Condition(branches) => effect_of_condition(effects_of(branches)),
            Expression::Choice(operands) => effect_of_choice(value, &effects_of(operands)),
            Expression::Other => match self.position(value) {
                Some(place) => Effect::Keeps(place),
                None => self.zero_addends(value).map_or(Effect::Replaces, Effect::Guards),
            },
        }
    }

    /// The zeros of `column + IF(…, …, 0)`, or of such a difference or `CASE`.
    fn zero_addends(&self, value: &[Token]) -> Option<Vec<Range<usize>>> {
        let sign = value.iter().position(|token| token.is("+") || token.is("-"))?;
        self.position(&value[..sign])?;
        let Expression::Condition(branches) = Expression::of(&value[sign + 1..]) else {
            return None;
        };
        let zeros = branches.into_iter().filter_map(|branch| match branch {
            [zero] if zero.is("0") => Some(zero.start..end(zero)),
            _ => None,
        });
        Some(Vec::from_iter(zeros)).filter(|zeros| !zeros.is_empty())
    }

    /// If the value is this `column`, `table.column` or `database.table.column`.
    fn position(&self, value: &[Token]) -> Option<Range<usize>> {
        let (last, path) = value.split_last()?;
        let path = Vec::from_iter(path.iter().map(name));
        (is_column(last, self.name) && self.table.ends_with(&path))
            .then(|| value[0].start..end(last))
    }
}

fn effect_of_condition(branches: Vec<Effect>) -> Effect {
    let mut keeping = Vec::new();
    for branch in &branches {
        match branch {
            Effect::Keeps(place) => keeping.push(place.clone()),
            Effect::Guards(places) => keeping.extend_from_slice(places),
            Effect::MayKeep => return Effect::MayKeep,
            Effect::Replaces | Effect::Merges | Effect::Fills => {}
        }
    }
    if !keeping.is_empty() {
        Effect::Guards(keeping)
    } else if branches.contains(&Effect::Fills) {
        Effect::MayKeep
    } else if branches.contains(&Effect::Merges) {
        Effect::Merges
    } else {
        Effect::Replaces
    }
}

fn effect_of_choice(call: &[Token], operands: &[Effect]) -> Effect {
    // The condition of a subquery chooses no operand.
    let mut outer = call.iter().take_while(|token| !token.is("SELECT"));
    let has_condition = outer.any(|token| token.is("IF") || token.is("CASE"));
    let skips_nulls = call.first().is_some_and(|name| name.is("COALESCE") || name.is("IFNULL"));
    if operands.iter().all(|operand| *operand == Effect::Replaces) {
        Effect::Replaces
    } else if skips_nulls && matches!(operands, [Effect::Keeps(_), ..]) {
        Effect::Fills
    } else if has_condition {
        // As in `COALESCE(IF(…, …, NULL), column)`.
        Effect::MayKeep
    } else {
        Effect::Merges
    }
}

/// The statement with a counter around the operand at each of these places, which are in order.
fn counting(sql: &str, places: &[Range<usize>]) -> String {
    let mut counting = sql.to_owned();
    for place in places.iter().rev() {
        let own = &sql[place.clone()];
        let counted = format!("IF(@fence_skipped := @fence_skipped + 1, {own}, {own})");
        counting.replace_range(place.clone(), &counted);
    }
    counting
}

/// What may qualify a column of the target table: `["database", ".", "table", "."]`.
fn table(sql: &str) -> Vec<&str> {
    let is_keyword = |token: &Token| {
        is_modifier(token) || ["INSERT", "IGNORE", "INTO"].iter().any(|word| token.is(word))
    };
    let rest = tokens(sql, Syntax::MySql).skip_while(is_keyword);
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
            matches!(Upsert::of(&sql, Syntax::MySql), Some(Upsert::Skips(_)))
        };
        for update in ["a=a", "t.a = `A`", "a = d.t.a, b = t.b;", "\"a\" = \"a\"", "a = /**/ (a)"] {
            assert!(skips(update), "{update}");
        }
        for value in ["s.a", "e.t.a", "'a'", "\"a\"", "@a", "-a", "a + 1", "a()", "VALUES(a)", ""] {
            assert!(!skips(&format!("a = {value}")), "{value}");
            assert!(!skips(&format!("b = b, a = {value}")), "{value}");
        }
    }

    /// The number of counters, or `None` for an uncountable statement.
    fn counters(sql: &str) -> Option<usize> {
        match Upsert::of(sql, Syntax::MySql) {
            Some(Upsert::Skips(sql) | Upsert::Guarded(sql)) => Some(sql.matches(":=").count()),
            Some(Upsert::Uncountable) => None,
            None => Some(0),
        }
    }

    #[test]
    fn each_branch_that_keeps_the_column_counts() {
        let deep = format!("a = {}a{}", "(".repeat(10_000), ")".repeat(10_000));
        for (update, expected) in [
            ("a = IF(f(a, b), VALUES(a), t.a)", Some(1)),
            ("a = (IF(x, a, IF(y, 1, (a)))), b = IF(x, 1, b)", Some(2)),
            ("a = CASE WHEN x THEN a WHEN y THEN CASE b WHEN 1 THEN a END ELSE a END", Some(3)),
            ("end = CASE WHEN end < t.end THEN 1 ELSE end END", Some(1)),
            ("b = GREATEST(b, VALUES(b)), a = IF(x, GREATEST(a, 1), a)", Some(1)),
            ("a = IF(x, 1, a), b = NOW()", Some(0)),
            ("a = IF(a > 5, 0, a + 1)", Some(0)),
            ("a = IF(x, 1, a) + IF(y, 1, a)", Some(0)),
            ("a = CASE WHEN x THEN a END + CASE WHEN y THEN a END", Some(0)),
            ("a = IF(x, 1, s.a)", Some(0)),
            ("a = COALESCE(NULLIF(VALUES(a), ''), a), id = LAST_INSERT_ID(id)", Some(0)),
            ("a = IF(a IS NULL, 1, GREATEST(a, 1))", Some(0)),
            ("a = GREATEST(IFNULL(a, 0), 1)", Some(0)),
            ("a = t.a + IF(x, VALUES(a), 0), b = GREATEST(b, 1)", Some(1)),
            ("a = a + IF(x, 1, 2)", Some(0)),
            ("a = IF(", Some(0)),
            ("a = COALESCE(IF(x, 1, NULL), a)", None),
            ("a = IF(x, 1, IFNULL(a, 0))", None),
            (&deep, None),
        ] {
            let sql = format!("INSERT t SELECT * FROM s ON DUPLICATE KEY UPDATE {update}");
            assert_eq!(counters(&sql), expected, "{update}");
        }
    }

    #[test]
    fn only_one_list_of_values_is_known_to_be_one_row() {
        for (source, expected) in [
            ("(a, b) VALUES (1, (SELECT 2)) AS new (c, d)", true),
            ("SET a = 1, b = 2", true),
            ("VALUES (1), (2)", false),
            ("VALUES ROW(1), ROW(2)", false),
            ("SELECT value FROM s", false),
            ("(SELECT value FROM s)", false),
            ("TABLE s", false),
        ] {
            let sql = format!("INSERT t {source} ON DUPLICATE KEY UPDATE a = VALUES(a), b = b");
            assert_eq!(super::inserts_one_row(&sql), expected, "{source}");
        }
    }

    #[test]
    fn ignore_hides_only_a_rejected_update() {
        for (sql, expected) in [
            ("UPDATE LOW_PRIORITY IGNORE t SET a = 1", None),
            ("WITH s AS (SELECT 1) UPDATE IGNORE t, s SET a = 1", None),
            ("INSERT IGNORE t VALUES (1) ON DUPLICATE KEY UPDATE a = 1", None),
            ("UPDATE t IGNORE INDEX (i) SET a = 1", Some(0)),
            ("INSERT IGNORE t VALUES (1)", Some(0)),
        ] {
            assert_eq!(counters(sql), expected, "{sql}");
        }
    }
}
