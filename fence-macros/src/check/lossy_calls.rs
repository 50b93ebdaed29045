//! Rejects calls that would lose work without an error at run time.

use proc_macro2::{Span, TokenStream, TokenTree};
use quote::{quote, quote_spanned};
use syn::{LitStr, Path};

use crate::{
    check::{
        allow,
        body::{is_punct, is_word, regroup},
    },
    function::item::Item,
};

const KEY_OF_ALL_PERIODS: &str = "this idempotency key is the same in every period, so only the \
    first period has an effect: use `ctx.work_idempotency_key(…)?`. If the key is shared on \
    purpose, add `#[allow(deprecated)]` to the statement or the function";

const KEY_OF_ALL_WORK: &str = "this idempotency key is the same for every value of `once`, so only \
    the first has an effect: use `ctx.work_idempotency_key(…)?`. Finish open work before you \
    deploy that, or its retry gets a new key. If the key is shared on purpose, add \
    `#[allow(deprecated)]` to the statement or the function";

const DROPPED_TRANSACTION: &str = "this nested transaction is dropped without a commit, which \
    undoes its writes: use `tx.with_transaction(async |inner| …)`. For a dry run, add \
    `#[allow(deprecated)]` to the statement or the function";

/// The units of work that would share a literal idempotency key.
#[derive(Clone, Copy)]
pub(crate) enum SharedKey {
    Periods,
    WorkKeys,
}

impl SharedKey {
    fn message(self) -> &'static str {
        match self {
            Self::Periods => KEY_OF_ALL_PERIODS,
            Self::WorkKeys => KEY_OF_ALL_WORK,
        }
    }
}

/// Puts an error at each such call in the body, unless the call is allowed.
pub(crate) fn refuse(item: &mut Item, krate: &Path, shared: Option<SharedKey>) {
    let body = std::mem::take(&mut item.body.statements);
    item.body.statements = Checks { krate, shared }.insert(body, allow::is_on_function(item));
}

struct Checks<'a> {
    krate: &'a Path,
    shared: Option<SharedKey>,
}

impl Checks<'_> {
    fn insert(&self, body: TokenStream, is_all_allowed: bool) -> TokenStream {
        let mut out = Vec::new();
        let tokens = Vec::from_iter(body);
        for (at, token) in tokens.iter().enumerate() {
            let TokenTree::Group(group) = token else {
                out.push(token.clone());
                continue;
            };
            let is_allowed = is_all_allowed || allow::covers(&tokens, at);
            let mut inner = self.insert(group.stream(), is_allowed);
            if let Some(shared) = self.shared
                && receiver_of(&tokens[..=at], "idempotency_key").is_some()
                && let Ok(key) = syn::parse2::<LitStr>(group.stream())
            {
                let report = self.report(shared.message(), key.span(), is_allowed);
                inner = quote!({ #report #key });
            }
            out.push(regroup(group, inner));
            if let Some(connection) = receiver_of(&tokens[..=at], "begin")
                && let Some(transaction) = receiver_of(connection, "connection")
                && is_borrowed_argument(transaction)
            {
                let report = self.report(DROPPED_TRANSACTION, tokens[at - 1].span(), is_allowed);
                let length = at + 2 - transaction.len();
                let call = out.split_off(out.len() - length);
                out.extend(quote!({ #report #(#call)* }));
            }
        }
        out.into_iter().collect()
    }

    fn report(&self, message: &str, span: Span, is_allowed: bool) -> TokenStream {
        if !is_allowed {
            return quote_spanned!(span=> ::core::compile_error!(#message););
        }
        let krate = self.krate;
        let call = quote_spanned!(span=> fence_private::lossy_call());
        quote!(use #krate::__private as fence_private; #call;)
    }
}

/// The tokens before the dot, if the tokens end in `.method(…)`.
fn receiver_of<'t>(tokens: &'t [TokenTree], method: &str) -> Option<&'t [TokenTree]> {
    let [receiver @ .., dot, name, TokenTree::Group(_)] = tokens else { return None };
    (is_punct(Some(dot), '.') && is_word(Some(name), method)).then_some(receiver)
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
    fn shared_keys_and_dropped_transactions_are_errors_unless_allowed() {
        let krate = syn::parse_quote!(fence_runtime);
        for (body, has_periods, is_lossy) in [
            (r#"bank.charge(&ctx.idempotency_key("charge"))"#, true, true),
            (r#"bank.charge(&ctx.idempotency_key("charge"))"#, false, false),
            (r#"ctx.idempotency_key(&format!("invoice:{id}"))"#, true, false),
            (r#"ctx.work_idempotency_key("charge")"#, true, false),
            ("add(&mut tx.connection().begin().await?).await", false, true),
            ("add(1, &mut *tx.connection().begin().await?)", false, true),
            ("let mut inner = tx.connection().begin().await?;", false, false),
            ("add(tx.connection().begin().await?)", false, false),
            ("add(&mut *tx.connection())", false, false),
        ] {
            let checks =
                Checks { krate: &krate, shared: has_periods.then_some(SharedKey::Periods) };
            for is_allowed in [false, true] {
                let checked = checks.insert(body.parse().unwrap(), is_allowed).to_string();
                assert_eq!(checked.contains("compile_error"), is_lossy && !is_allowed, "{body}");
                assert_eq!(checked.contains("lossy_call"), is_lossy && is_allowed, "{body}");
            }
        }
    }
}
