//! The one rule for durations and counts: the macro checks a literal, and the runtime checks the
//! value of any other expression.

use syn::Expr;

use super::{expression, key_value::Entry};
use crate::diag::Errors;

/// The value of an option that takes a duration or a count.
pub(crate) struct Value<T> {
    /// `None` for an expression.
    pub(crate) literal: Option<T>,
    /// As the user wrote it. Errors point here.
    pub(crate) source: Expr,
}

impl<T> Value<T> {
    /// An error of `parse_literal` is reported after the option's name.
    pub(super) fn parse(
        Entry { key, value }: Entry,
        is_method: bool,
        errors: &mut Errors,
        parse_literal: impl FnOnce(&Expr) -> Result<T, String>,
    ) -> Option<Self> {
        if !is_literal(&value) {
            let is_valid = expression::check(&key.to_string(), &value, is_method, errors);
            return is_valid.then_some(Self { literal: None, source: value });
        }
        match parse_literal(&value) {
            Ok(literal) => Some(Self { literal: Some(literal), source: value }),
            Err(mistake) => {
                errors.push(&value, format!("`{key}` {mistake}"));
                None
            }
        }
    }

    pub(crate) fn expression(&self) -> Option<&Expr> {
        self.literal.is_none().then_some(&self.source)
    }
}

/// Includes mistakes such as `5m`, `-1` and `30s..1h`, which the macro explains best.
fn is_literal(value: &Expr) -> bool {
    match value {
        Expr::Lit(_) => true,
        Expr::Group(group) => is_literal(&group.expr),
        Expr::Unary(unary) => is_literal(&unary.expr),
        Expr::Range(range) => range.start.as_deref().is_some_and(is_literal),
        _ => false,
    }
}
