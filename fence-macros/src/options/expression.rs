//! Options whose value is an expression of the job's parameters, such as `lease` and `cron`.

use proc_macro2::{Ident, TokenStream, TokenTree};
use quote::ToTokens;
use syn::{
    Expr, ExprAsync, ExprAwait, ExprClosure, ExprTry,
    visit_mut::{self, VisitMut},
};

use crate::{
    check::body::{is_punct, regroup},
    diag::Errors,
    function::params::Param,
    names,
};

/// Reports the mistakes in the value of `option`, and returns whether there are none.
pub(crate) fn check(option: &str, value: &Expr, is_method: bool, errors: &mut Errors) -> bool {
    let mut mistakes = Errors::default();
    if !is_method && let Some(word) = find_self(value.to_token_stream()) {
        let fix = if word == "Self" { "write the type's name" } else { "use a parameter" };
        mistakes.push(&word, format!("`{option}` cannot use `{word}` outside a method: {fix}"));
    }
    RefuseEarlyExit { option, errors: &mut mistakes }.visit_expr_mut(&mut value.clone());
    let good = mistakes.is_empty();
    errors.append(mistakes);
    good
}

/// Whether the expression uses the parameter.
pub(crate) fn uses(value: &Expr, param: &Param) -> bool {
    let name = param.ident.as_ref().map(names::plain);
    name.is_some_and(|name| contains_word(value.to_token_stream(), &name))
}

pub(crate) fn uses_self(value: &Expr) -> bool {
    contains_word(value.to_token_stream(), "self")
}

/// Whether the tokens contain the word, also inside a string: `format!("{tenant_id}")`.
fn contains_word(tokens: TokenStream, word: &str) -> bool {
    tokens.into_iter().any(|token| match token {
        TokenTree::Group(group) => contains_word(group.stream(), word),
        TokenTree::Ident(ident) => names::plain(&ident) == word,
        TokenTree::Literal(text) => text
            .to_string()
            .split(|c: char| c != '_' && !c.is_alphanumeric())
            .any(|other| other == word),
        TokenTree::Punct(_) => false,
    })
}

/// Finds `Self` and `self`, which would mean the generated type in the expansion of a function.
fn find_self(tokens: TokenStream) -> Option<Ident> {
    let tokens: Vec<TokenTree> = tokens.into_iter().collect();
    tokens.iter().enumerate().find_map(|(at, token)| match token {
        TokenTree::Ident(word) if word == "Self" || is_self(&tokens[at..]) => Some(word.clone()),
        TokenTree::Group(group) => find_self(group.stream()),
        _ => None,
    })
}

/// Replaces the value `self` with `by`.
pub(crate) fn replace_self(tokens: TokenStream, by: &Ident) -> TokenStream {
    let tokens: Vec<TokenTree> = tokens.into_iter().collect();
    let replaced = tokens.iter().enumerate().map(|(at, token)| match token {
        TokenTree::Group(group) => regroup(group, replace_self(group.stream(), by)),
        _ if is_self(&tokens[at..]) => {
            Ident::new(&by.to_string(), by.span().located_at(token.span())).into()
        }
        _ => token.clone(),
    });
    replaced.collect()
}

/// Whether the tokens start with the value `self`, and not with a path such as `self::Billing`.
fn is_self(tokens: &[TokenTree]) -> bool {
    matches!(tokens, [TokenTree::Ident(word), ..] if word == "self")
        && !is_punct(tokens.get(1), ':')
}

/// Rejects `?` and `.await`: the function that evaluates the expression is not async and does not
/// return a `Result`.
struct RefuseEarlyExit<'a> {
    option: &'a str,
    errors: &'a mut Errors,
}

impl RefuseEarlyExit<'_> {
    fn refuse(&mut self, token: impl ToTokens, operator: &str) {
        let message = format!(
            "`{}` cannot use `{operator}`, because it is evaluated before the job starts: pass the \
             value as a parameter",
            self.option
        );
        self.errors.push(token, message);
    }
}

impl VisitMut for RefuseEarlyExit<'_> {
    fn visit_expr_try_mut(&mut self, expr: &mut ExprTry) {
        self.refuse(expr.question_token, "?");
        visit_mut::visit_expr_try_mut(self, expr);
    }

    fn visit_expr_await_mut(&mut self, expr: &mut ExprAwait) {
        self.refuse(expr.await_token, ".await");
        visit_mut::visit_expr_await_mut(self, expr);
    }

    // Inside closures and async blocks both are allowed: they do not leave the expression.
    fn visit_expr_closure_mut(&mut self, _: &mut ExprClosure) {}
    fn visit_expr_async_mut(&mut self, _: &mut ExprAsync) {}
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lease_speaks_of_whole_words() {
        for (lease, word, expected) in [
            ("Tenant(*id)", "id", true),
            ("Tenant(*tenant_id)", "id", false),
            ("Tenant { id }", "id", true),
            ("Tenant(r#type)", "type", true),
            ("Region(format!(\"{region}-1\"))", "region", true),
            ("Region(format!(\"{region_id}-1\"))", "region", false),
        ] {
            assert_eq!(contains_word(lease.parse().unwrap(), word), expected, "{lease}");
        }
    }
}
