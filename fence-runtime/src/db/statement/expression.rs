//! The outermost level of a MySQL expression, as far as it returns one of its parts unchanged.

use super::tokens::Token;

/// Functions that return one of their operands.
const CHOICES: [&str; 5] = ["COALESCE", "IFNULL", "GREATEST", "LEAST", "LAST_INSERT_ID"];
/// Other functions that have one result within a statement.
const PURE: [&str; 7] = ["VALUES", "VALUE", "NULLIF", "NOW", "LOWER", "UPPER", "SIGN"];
/// An operand follows these words, so an `END` after one of them is a column's name.
const OPERATORS: [&str; 8] = ["CASE", "WHEN", "THEN", "ELSE", "AND", "OR", "NOT", "BETWEEN"];

pub(super) enum Expression<'t, 's> {
    Parentheses(&'t [Token<'s>]),
    Condition(Condition<'t, 's>),
    /// The operands of one of the [`CHOICES`].
    Choice(Vec<&'t [Token<'s>]>),
    Other,
}

/// An `IF` or a `CASE`.
#[derive(Default)]
pub(super) struct Condition<'t, 's> {
    /// The `x` of `CASE x WHEN …`. Empty for the other forms.
    pub(super) operand: &'t [Token<'s>],
    pub(super) tests: Vec<&'t [Token<'s>]>,
    /// One for each test, and then that of the `ELSE`.
    pub(super) results: Vec<&'t [Token<'s>]>,
}

impl<'t, 's> Expression<'t, 's> {
    pub(super) fn of(tokens: &'t [Token<'s>]) -> Self {
        if let Some(inner) = in_parentheses(tokens) {
            return Self::Parentheses(inner);
        }
        let Some((first, rest)) = tokens.split_first() else { return Self::Other };
        if first.is("CASE") {
            return case(tokens).map_or(Self::Other, Self::Condition);
        }
        match in_parentheses(rest).map(split_list) {
            Some(mut tests) if first.is("IF") => {
                let results = tests.split_off(1);
                Self::Condition(Condition { operand: &[], tests, results })
            }
            Some(operands) if CHOICES.iter().any(|name| first.is(name)) => Self::Choice(operands),
            _ => Self::Other,
        }
    }
}

/// Whether a copy of the expression has the same value, and no side effect or bound parameter.
pub(super) fn is_repeatable(tokens: &[Token]) -> bool {
    let is_known = |name: &Token| CHOICES.iter().chain(&PURE).any(|known| name.is(known));
    let is_name = |token: &Token| token.is_word() || token.text.starts_with(['`', '"']);
    let mut calls = tokens.windows(2).filter(|pair| is_name(&pair[0]) && pair[1].is("("));
    let has = |text: &str| tokens.iter().any(|token| token.is(text));
    calls.all(|call| is_known(&call[0])) && !["?", "@", "NEXT", "NEXTVAL"].into_iter().any(has)
}

/// Splits at the commas that are outside parentheses.
pub(super) fn split_list<'t, 's>(tokens: &'t [Token<'s>]) -> Vec<&'t [Token<'s>]> {
    let depth = tokens.first().map_or(0, |first| first.depth);
    tokens.split(|token| token.depth == depth && token.is(",")).collect()
}

fn in_parentheses<'t, 's>(tokens: &'t [Token<'s>]) -> Option<&'t [Token<'s>]> {
    let [open, inner @ .., close] = tokens else { return None };
    let is_one_pair = inner.iter().all(|token| token.depth > open.depth);
    (open.is("(") && close.is(")") && is_one_pair).then_some(inner)
}

/// `None` unless the tokens are one whole `CASE`.
fn case<'t, 's>(tokens: &'t [Token<'s>]) -> Option<Condition<'t, 's>> {
    let mut condition = Condition::default();
    let mut keyword_at = 0;
    let mut nested = 0;
    for (at, token) in tokens.iter().enumerate().skip(1) {
        if token.depth > tokens[0].depth {
            continue;
        }
        let is_end = token.is("END") && ends_operand(&tokens[at - 1]);
        if token.is("CASE") {
            nested += 1;
        } else if nested > 0 {
            nested -= usize::from(is_end);
        } else if is_end || ["WHEN", "THEN", "ELSE"].iter().any(|word| token.is(word)) {
            let part = &tokens[keyword_at + 1..at];
            match &tokens[keyword_at] {
                keyword if keyword.is("CASE") => condition.operand = part,
                keyword if keyword.is("WHEN") => condition.tests.push(part),
                _ => condition.results.push(part),
            }
            if is_end {
                return (at + 1 == tokens.len()).then_some(condition);
            }
            keyword_at = at;
        }
    }
    None
}

fn ends_operand(token: &Token) -> bool {
    let is_sign = token.text.len() == 1 && "+-*/%<>=!&|.".contains(token.text);
    !is_sign && !OPERATORS.iter().any(|word| token.is(word))
}
