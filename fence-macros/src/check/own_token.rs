//! Generates the check for a `CancellationToken` among the parameters of a job with a work key.
//! The runtime's module of the same name decides by type.

use proc_macro2::TokenStream;
use quote::quote_spanned;

use super::{allow, raw_handles::reachable_types};
use crate::function::{item::Item, params::Params};

pub(crate) fn checks(item: &Item, params: &Params, has_work_key: bool) -> TokenStream {
    let mut checks = TokenStream::new();
    if !has_work_key || allow::is_on_function(item) {
        return checks;
    }
    for param in &params.list {
        for ty in reachable_types(param, params) {
            checks.extend(quote_spanned! {param.span.0=>
                __fence::admit_token(__fence::token::<#ty>().fence_token());
            });
        }
    }
    checks
}
