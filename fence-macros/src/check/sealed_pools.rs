//! Generates the check that no parameter is a raw handle of a pool that another parameter seals.
//! The runtime's module of the same name decides by type.

use proc_macro2::{Span, TokenStream};
use quote::{format_ident, quote, quote_spanned};

use super::raw_handles::reachable_types;
use crate::function::params::Params;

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
