//! Warns about calls that compile and then lose work without an error.

use proc_macro2::{Span, TokenStream, TokenTree};
use quote::{format_ident, quote, quote_spanned};
use syn::{LitStr, Path};

use crate::{
    check::body::{is_punct, is_word},
    function::item::Item,
};

/// The units of work that would share a literal idempotency key.
#[derive(Clone, Copy)]
pub(crate) enum SharedKey {
    Periods,
    WorkKeys,
}

impl SharedKey {
    fn warning(self) -> &'static str {
        match self {
            Self::Periods => "constant_key",
            Self::WorkKeys => "shared_key",
        }
    }
}

/// A macro cannot emit a warning on stable Rust, so the body names a deprecated function.
pub(crate) fn add(item: &mut Item, krate: &Path, shared: Option<SharedKey>) {
    let mut found = Vec::new();
    find(item.body.statements.clone(), shared, &mut found);
    let warnings = found.into_iter().map(|(function, span)| {
        let function = format_ident!("{function}", span = span);
        let call = quote_spanned!(span=> fence_warning::#function());
        quote!({ use #krate::__private as fence_warning; #call; })
    });
    let body = &item.body.statements;
    item.body.statements = quote!(#(#warnings)* #body);
}

fn find(body: TokenStream, shared: Option<SharedKey>, found: &mut Vec<(&'static str, Span)>) {
    let tokens = Vec::from_iter(body);
    for (at, token) in tokens.iter().enumerate() {
        if let TokenTree::Group(group) = token {
            find(group.stream(), shared, found);
        }
        if let Some(arguments) = call(&tokens[at..], "idempotency_key")
            && let Ok(literal) = syn::parse2::<LitStr>(arguments)
            && let Some(shared) = shared
        {
            found.push((shared.warning(), literal.span()));
        }
        if call(&tokens[at..], "connection").is_some()
            && call(&tokens[at + 3..], "begin").is_some()
            && is_borrowed_argument(&tokens[..at])
        {
            found.push(("dropped_transaction", tokens[at + 4].span()));
        }
    }
}

/// The arguments, if the tokens start with `.method(…)`.
fn call(tokens: &[TokenTree], method: &str) -> Option<TokenStream> {
    let [dot, name, TokenTree::Group(arguments), ..] = tokens else { return None };
    (is_punct(Some(dot), '.') && is_word(Some(name), method)).then(|| arguments.stream())
}

/// Whether the tokens end in `&mut tx` or `&mut *tx`. Nothing can commit a borrowed temporary.
fn is_borrowed_argument(before: &[TokenTree]) -> bool {
    let mut rest = before.iter().rev().skip(1).skip_while(|token| is_punct(Some(token), '*'));
    is_word(rest.next(), "mut") && is_punct(rest.next(), '&')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_gets_a_warning() {
        for (body, has_periods, expected) in [
            (r#"bank.charge(&ctx.idempotency_key("charge"))"#, true, Some("constant_key")),
            (r#"bank.charge(&ctx.idempotency_key("charge"))"#, false, None),
            (r#"ctx.idempotency_key(&format!("invoice:{id}"))"#, true, None),
            (r#"ctx.work_idempotency_key("charge")"#, true, None),
            ("add(&mut tx.connection().begin().await?).await", false, Some("dropped_transaction")),
            ("add(1, &mut *tx.connection().begin().await?)", false, Some("dropped_transaction")),
            ("let mut inner = tx.connection().begin().await?;", false, None),
            ("add(tx.connection().begin().await?)", false, None),
            ("add(&mut *tx.connection())", false, None),
        ] {
            let mut found = Vec::new();
            find(body.parse().unwrap(), has_periods.then_some(SharedKey::Periods), &mut found);
            assert_eq!(found.pop().map(|it| it.0), expected, "{body}");
        }
    }
}
