//! The outermost level of a MySQL expression, as far as it returns one of its parts unchanged.

use super::tokens::Token;

/// Functions that return one of their operands.
const CHOICES: [&str; 5] = ["COALESCE", "IFNULL", "GREATEST", "LEAST", "LAST_INSERT_ID"];
/// An operand follows these words, so an `END` after one of them is a column's name.
const OPERATORS: [&str; 8] = ["CASE", "WHEN", "THEN", "ELSE", "AND", "OR", "NOT", "BETWEEN"];

pub(super) enum Expression<'t, 's> {
    Parentheses(&'t [Token<'s>]),
    /// The results of an `IF` or a `CASE`.
    Condition(Vec<&'t [Token<'s>]>),
    /// The operands of one of the [`CHOICES`].
    Choice(Vec<&'t [Token<'s>]>),
    Other,
}

impl<'t, 's> Expression<'t, 's> {
    pub(super) fn of(tokens: &'t [Token<'s>]) -> Self {
        if let Some(inner) = in_parentheses(tokens) {
            return Self::Parentheses(inner);
        }
        let Some((first, rest)) = tokens.split_first() else { return Self::Other };
        if first.is("CASE") {
            return case_results(tokens).map_or(Self::Other, Self::Condition);
        }
        match in_parentheses(rest).map(split_list) {
            Some(operands) if first.is("IF") => {
                Self::Condition(operands.into_iter().skip(1).collect())
            }
            Some(operands) if CHOICES.iter().any(|name| first.is(name)) => Self::Choice(operands),
            _ => Self::Other,
        }
    }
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

/// What follows each `THEN` and the `ELSE`. `None` unless the tokens are one whole `CASE`.
fn case_results<'t, 's>(tokens: &'t [Token<'s>]) -> Option<Vec<&'t [Token<'s>]>> {
    let mut results = Vec::new();
    let mut result_start = None;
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
            results.extend(result_start.map(|start| &tokens[start..at]));
            if is_end {
                return (at + 1 == tokens.len()).then_some(results);
            }
            result_start = (!token.is("WHEN")).then_some(at + 1);
        }
    }
    None
}

fn ends_operand(token: &Token) -> bool {
    let is_sign = token.text.len() == 1 && "+-*/%<>=!&|.".contains(token.text);
    !is_sign && !OPERATORS.iter().any(|word| token.is(word))
}
