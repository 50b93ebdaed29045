//! `INSERT … ON DUPLICATE KEY UPDATE` on MySQL and MariaDB.
//!
//! By default, the server counts a duplicate that it leaves unchanged like an inserted row. That is
//! right for an update to equal values. It is wrong for `UPDATE id = id` and
//! `UPDATE v = IF(…, …, v)`, which is how these servers spell `DO NOTHING` and `DO UPDATE … WHERE`.
//! Such a statement is made to count the rows that it keeps.

use std::ops::Range;

use super::{
    Syntax,
    expression::{Condition, Expression, is_repeatable, split_list},
    tokens::{Token, tokens},
    upsert_counters::{self, Test},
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
    /// It is a condition that can keep the column. These are its tests, with the nested ones.
    Guards(Vec<Test>),
    /// A condition can keep the old value, but has no branch at which to count that.
    MayKeep,
}

struct Assignment {
    effect: Effect,
    /// For an assignment without a condition, SQL that tests whether it will keep its column.
    keeps: Option<String>,
}

impl Upsert {
    pub(crate) fn of(sql: &str, syntax: Syntax) -> Option<Self> {
        if syntax != Syntax::MySql {
            return None;
        }
        let Some(assignments) = assignments(sql) else {
            return has_ignore_after(sql, "UPDATE").then_some(Self::Uncountable);
        };
        let effects = Vec::from_iter(assignments.iter().map(|it| &it.effect));
        if let Some(Effect::Keeps(first)) = effects.first()
            && effects.iter().all(|effect| matches!(effect, Effect::Keeps(_)))
        {
            return Some(Self::Skips(upsert_counters::around_column(sql, first.clone())));
        }
        if has_ignore_after(sql, "INSERT") {
            return Some(Self::Uncountable);
        }
        // Beside an unconditional assignment, a condition guards only its column, and not the row.
        if effects.contains(&&Effect::Replaces) {
            return None;
        }
        let mut guards = Vec::new();
        let mut others_keep = vec!["1"];
        for Assignment { effect, keeps } in &assignments {
            match (effect, keeps) {
                (Effect::Keeps(_), _) => {}
                (Effect::Guards(tests), _) => guards.push(tests.as_slice()),
                // The first guard evaluates these, so it cannot see an earlier assignment's change.
                (_, Some(keeps)) if !guards.is_empty() => others_keep.push(keeps),
                _ => others_keep.push("0"),
            }
        }
        if guards.is_empty() {
            return effects.contains(&&Effect::MayKeep).then_some(Self::Uncountable);
        }
        Some(Self::Guarded(upsert_counters::in_tests(sql, &guards, &others_keep.join(" AND "))))
    }
}

/// How many rows an upsert lists after `VALUES` or `SET`. `None` if a query provides them.
pub(crate) fn listed_rows(sql: &str) -> Option<u64> {
    const SOURCES: [&str; 5] = ["SELECT", "TABLE", "SET", "VALUES", "VALUE"];
    let is_source = |token: &Token| SOURCES.iter().any(|word| token.is(word));
    let head = tokens(sql, Syntax::MySql).take_while(|it| it.depth > 0 || !it.is("UPDATE"));
    let head = Vec::from_iter(head);
    // The source may be in parentheses.
    let depth = head.iter().filter(|it| is_source(it)).map(|it| it.depth).min()?;
    let source = head.iter().filter(|it| it.depth == depth).skip_while(|it| !is_source(it));
    let count = |word| source.clone().filter(|token| token.is(word)).count() as u64;
    if count("SELECT") + count("TABLE") > 0 {
        None
    } else if count("SET") > 0 {
        Some(1)
    } else {
        Some(count(",") + count("UNION") + 1)
    }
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

/// What follows `ON DUPLICATE KEY UPDATE`. `None` if there is no such clause.
fn assignments(sql: &str) -> Option<Vec<Assignment>> {
    let mut rest = tokens(sql, Syntax::MySql);
    rest.next().filter(|verb| verb.is("INSERT"))?;
    let mut after_key = false;
    rest.find(|token| std::mem::replace(&mut after_key, token.is("KEY")) && token.is("UPDATE"))?;
    let clause = rest.take_while(|token| !token.is(";") && !token.is("RETURNING"));
    // `:` is the first half of `:=`.
    let clause = Vec::from_iter(clause.filter(|token| !token.is(":")));
    let table = table(sql);
    let assignments = split_list(&clause).into_iter().map(|assignment| {
        let at = assignment.iter().position(|token| token.is("="))?;
        let column = Column { table: &table, name: assignment[..at].last()? };
        let value = &assignment[at + 1..];
        let effect = column.effect_of(value, MAX_DEPTH);
        Some(Assignment { effect, keeps: column.test_of_choice(sql, value) })
    });
    assignments.collect()
}

/// The target of an assignment.
struct Column<'a> {
    table: &'a [&'a str],
    name: &'a Token<'a>,
}

impl Column<'_> {
    fn effect_of(&self, value: &[Token], depth_left: usize) -> Effect {
        let Some(depth_left) = depth_left.checked_sub(1) else { return Effect::MayKeep };
        let effects_of = |parts: &[&[Token]]| {
            Vec::from_iter(parts.iter().map(|part| self.effect_of(part, depth_left)))
        };
        match Expression::of(value) {
            Expression::Parentheses(inner) => self.effect_of(inner, depth_left),
            Expression::Condition(it) => effect_of_condition(&it, &effects_of(&it.results)),
            Expression::Choice(operands) => effect_of_choice(value, &effects_of(&operands)),
            Expression::Other => match self.position(value) {
                Some(place) => Effect::Keeps(place),
                None => self.effect_of_sum(value).unwrap_or(Effect::Replaces),
            },
        }
    }

    /// A zero keeps the column in `column + IF(…, …, 0)`, and in such a difference or `CASE`.
    fn effect_of_sum(&self, value: &[Token]) -> Option<Effect> {
        let sign = value.iter().position(|token| token.is("+") || token.is("-"))?;
        let column = self.position(&value[..sign])?;
        let Expression::Condition(condition) = Expression::of(&value[sign + 1..]) else {
            return None;
        };
        let addends = condition.results.iter().map(|addend| match addend {
            [zero] if zero.is("0") => Effect::Keeps(column.clone()),
            _ => Effect::Replaces,
        });
        Some(effect_of_condition(&condition, &Vec::from_iter(addends)))
    }

    /// SQL that compares a value such as `GREATEST(column, …)` with the column, byte by byte.
    fn test_of_choice(&self, sql: &str, value: &[Token]) -> Option<String> {
        let Expression::Choice(operands) = Expression::of(value) else { return None };
        let column = &sql[operands.into_iter().find_map(|operand| self.position(operand))?];
        let choice = &sql[place(value).filter(|_| is_repeatable(value))?];
        Some(format!("CAST({choice} AS BINARY) <=> CAST({column} AS BINARY)"))
    }

    /// If the value is this `column`, `table.column` or `database.table.column`.
    fn position(&self, value: &[Token]) -> Option<Range<usize>> {
        let (last, path) = value.split_last()?;
        let path = Vec::from_iter(path.iter().map(name));
        place(value).filter(|_| is_column(last, self.name) && self.table.ends_with(&path))
    }
}

fn effect_of_condition(condition: &Condition, results: &[Effect]) -> Effect {
    let can_keep = results.iter().any(|it| matches!(it, Effect::Keeps(_) | Effect::Guards(_)));
    if results.contains(&Effect::MayKeep) {
        Effect::MayKeep
    } else if can_keep {
        tests_of(condition, results).map_or(Effect::MayKeep, Effect::Guards)
    } else if results.contains(&Effect::Fills) {
        Effect::MayKeep
    } else if results.contains(&Effect::Merges) {
        Effect::Merges
    } else {
        Effect::Replaces
    }
}

/// In the order of the statement. `None` if counters in them could change the result.
fn tests_of(condition: &Condition, results: &[Effect]) -> Option<Vec<Test>> {
    let count = condition.tests.len();
    if count > 1 && !is_repeatable(condition.operand) {
        return None;
    }
    let keeps = |at| matches!(results.get(at), Some(Effect::Keeps(_)));
    let mut tests = Vec::new();
    for (at, result) in results.iter().enumerate() {
        if let Some(test) = condition.tests.get(at) {
            tests.push(Test {
                place: place(test)?,
                operand: place(condition.operand),
                keeps_if_true: keeps(at),
                keeps_if_false: at + 1 == count && keeps(count),
            });
        }
        if let Effect::Guards(nested) = result {
            tests.extend_from_slice(nested);
        }
    }
    // The counters of a statement with a syntax error could overlap.
    tests.is_sorted_by_key(|test| test.place.start).then_some(tests)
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

/// Where these tokens are in the statement. `None` if there are none.
fn place(tokens: &[Token]) -> Option<Range<usize>> {
    let last = tokens.last()?;
    Some(tokens[0].start..last.start + last.text.len())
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
            Some(Upsert::Skips(sql) | Upsert::Guarded(sql)) => {
                Some(sql.matches("@fence_rejected :=").count())
            }
            Some(Upsert::Uncountable) => None,
            None => Some(0),
        }
    }

    #[test]
    fn each_branch_that_keeps_the_column_counts() {
        let deep = format!("a = {}a{}", "(".repeat(10_000), ")".repeat(10_000));
        for (update, expected) in [
            ("a = IF(f(a, b), VALUES(a), t.a)", Some(1)),
            ("a = (IF(x, a, IF(y, 1, (a)))), b = IF(x, 1, b)", Some(3)),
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
            ("a = CASE f(b) WHEN 1 THEN a ELSE 2 END", Some(1)),
            ("a = CASE f(b) WHEN 1 THEN a WHEN 2 THEN 3 END", None),
            ("a = CASE ? WHEN 1 THEN a WHEN 2 THEN 3 END", None),
            ("a = COALESCE(IF(x, 1, NULL), a)", None),
            ("a = IF(x, 1, IFNULL(a, 0))", None),
            (&deep, None),
        ] {
            let sql = format!("INSERT t SELECT * FROM s ON DUPLICATE KEY UPDATE {update}");
            assert_eq!(counters(&sql), expected, "{update}");
        }
    }

    #[test]
    fn only_listed_rows_are_known() {
        for (source, expected) in [
            ("(a, b) VALUES (1, (SELECT 2)) AS new (c, d)", Some(1)),
            ("SET a = 1, b = 2", Some(1)),
            ("VALUES (1), (2)", Some(2)),
            ("VALUES ROW(1), ROW(2)", Some(2)),
            ("(a, b) (VALUES ROW(1, 2), ROW(3, 4))", Some(2)),
            ("SELECT value FROM s", None),
            ("(SELECT value FROM s)", None),
            ("TABLE s", None),
        ] {
            let sql = format!("INSERT t {source} ON DUPLICATE KEY UPDATE a = VALUES(a), b = b");
            assert_eq!(listed_rows(&sql), expected, "{source}");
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
