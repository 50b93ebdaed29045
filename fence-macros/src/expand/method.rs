//! `#[fenced_job]` on a method. The macro cannot see the `impl` block, and nested items cannot use
//! its generics. So the async function becomes a second method, and closures replace the struct.

use proc_macro2::{Span, TokenStream};
use quote::{format_ident, quote, quote_spanned};
use syn::{Index, Receiver, Signature};

use super::{
    job::{constructor, inner_function, projection, turbofish},
    job_options, with_braces_of,
};
use crate::{
    check::{own_token, raw_handles, sealed_pools},
    function::{forwarded_attrs, item::Item, params::Params},
    model::job::Job,
};

pub(super) fn expand(job: &Job, receiver: &Receiver) -> TokenStream {
    let Job { item: Item { attrs, vis, sig, body }, options, context, returns, params, .. } = job;
    let krate = &options.krate;
    let (private, rt) = (quote!(#krate::__private), quote!(__fence));
    let hygiene = sig.ident.span().resolved_at(Span::mixed_site());
    let function = format_ident!("__fenced_{}", sig.ident, span = hygiene);

    let lease_options = job_options::lease_options(options, &rt);
    let computed_options =
        job_options::computed_options(job, &rt).unwrap_or(quote_spanned!(hygiene=> __options));
    let lease = job_options::lease(job, &projection(context, "Context", "Lease", &rt), &rt);
    let work = job_options::work(job, &rt).unwrap_or_else(|| quote!(#rt::Work::unnamed()));
    let (this, names) = (&receiver.self_token, params.list.iter().map(|param| &param.name));
    let arguments = job_options::arguments(job, hygiene);
    let (fields, last) = ((0..params.list.len()).map(Index::from), Index::from(params.list.len()));
    let generics = turbofish(&sig.generics, 0);
    let block = with_braces_of(
        body,
        quote_spanned! {hygiene=>
            use #private as #rt;

            let __options = #lease_options;
            #rt::method(
                (#(#names,)* #this,),
                |#arguments| { #lease },
                |#arguments| #work,
                |#arguments, __options| #computed_options,
                async |#arguments, __ctx: &#context| {
                    Self::#function #generics (#arguments.#last, __ctx, #(#arguments.#fields),*)
                        .await
                },
                |__result: &#returns| #rt::returned(__result).fence_error(),
                __options,
            )
        },
    );

    let mut checks = quote!(use #private as #rt;);
    checks.extend(raw_handles::receiver_check(sig));
    checks.extend(raw_handles::lease_checks(context, &params.generics));
    checks.extend(raw_handles::checks(&params.list, params));
    checks.extend(sealed_pools::plain_pools(&job.item, params));
    checks.extend(own_token::checks(&job.item, params, job.options.work.is_some()));
    let checks = check_function(sig, params, &checks);
    let (constructor, inner) = (constructor(job, &private), inner_function(job, &function));
    let outer_attrs = forwarded_attrs::outside(attrs);
    let allowed_lints = outer_attrs.iter().filter(|attr| attr.path().is_ident("allow"));
    quote! {
        #[allow(clippy::needless_lifetimes, clippy::too_many_lines, clippy::use_self)]
        #(#outer_attrs)*
        #vis #constructor #block

        #[doc(hidden)]
        #[allow(clippy::unused_self)]
        #inner

        #(#allowed_lints)*
        #checks
    }
}

/// An associated function that is never called. It can name every type of the method's signature.
pub(super) fn check_function(
    sig: &Signature,
    params: &Params,
    checks: &TokenStream,
) -> TokenStream {
    let name = format_ident!("__check_{}", sig.ident, span = Span::mixed_site());
    let (generics, _, where_clause) = params.field_generics.split_for_impl();
    quote!(#[doc(hidden)] fn #name #generics () #where_clause { #checks })
}
