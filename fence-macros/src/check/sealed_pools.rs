//! Generates the checks for a parameter that is a pool or connection of another driver.
//! The runtime's module of the same name decides by type.

use proc_macro2::{Span, TokenStream, TokenTree};
use quote::{format_ident, quote, quote_spanned};

use super::{allow, raw_handles::reachable_types};
use crate::function::{item::Item, params::Params};

/// `None` if fewer than two parameters could conflict.
pub(super) fn checks(params: &Params) -> Option<TokenStream> {
    let mut roles = Vec::new();
    let mut comparisons = Vec::new();
    let mut list = quote!(());
    let all = format_ident!("fence_roles", span = Span::mixed_site());
    for param in &params.list {
        let types = reachable_types(param, params);
        if types.is_empty() {
            continue;
        }
        let role = format_ident!("fence_role_{}", roles.len(), span = Span::mixed_site());
        roles.push(quote!(let #role = #(__fence::role::<#types>().fence_role())|*;));
        list = quote!((&#role, #list));
        // These spans make the compiler underline the whole parameter.
        let (first, last) = param.span;
        let call = quote_spanned!(last=> ());
        let conflict = quote_spanned!(first=> __fence::beside(&#role, #all).fence_conflict #call);
        comparisons.push(quote_spanned!(first=> __fence::admit_beside(#conflict);));
    }
    (roles.len() > 1).then(|| quote!(#(#roles)* let #all = #list; #(#comparisons)*))
}

/// Statements that reject each parameter of a job that is a plain pool or connection. A job with a
/// guard needs one, so it is not checked.
pub(crate) fn plain_pools(job: &Item, params: &Params) -> TokenStream {
    let mut checks = TokenStream::new();
    if allow::is_on_function(job) || names_guard(job.body.statements.clone()) {
        return checks;
    }
    for param in &params.list {
        let types = reachable_types(param, params);
        if !types.is_empty() {
            let role = quote!(#(__fence::role::<#types>().fence_role())|*);
            checks.extend(quote_spanned!(param.span.0=> (#role).plain_pool();));
        }
    }
    checks
}

fn names_guard(body: TokenStream) -> bool {
    const METHODS: [&str; 4] =
        ["guarded", "guarded_with", "complete_guarded", "complete_guarded_with"];
    body.into_iter().any(|token| match token {
        TokenTree::Group(group) => names_guard(group.stream()),
        TokenTree::Ident(word) => METHODS.iter().any(|method| word == method),
        _ => false,
    })
}
