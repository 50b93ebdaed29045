//! `#[derive(Lease)]`: the implementation of the runtime's trait.

use proc_macro2::{Span, TokenStream};
use quote::{format_ident, quote, quote_spanned};

use super::{millis, untyped};
use crate::{check::raw_handles, model::derive::LeaseType, options::value::Value};

pub(super) fn expand(lease: &LeaseType) -> TokenStream {
    let LeaseType { ident, generics, options, fields } = lease;
    let krate = &options.krate;
    let private = quote!(#krate::__private);
    let rt = quote!(__fence);
    let (impl_generics, type_generics, where_clause) = generics.split_for_impl();
    let raw = raw_handles::field_checks(fields.iter().map(|field| &field.ty), generics);
    let name = match &options.name {
        Some(name) => untyped(name, &rt, |placeholder, span| {
            let member = &fields.iter().find(|field| field.name == placeholder)?.member;
            Some(quote_spanned!(span=> self.#member))
        }),
        // The mistake is reported already.
        None => quote!(#rt::untyped("")),
    };
    let durations = [("ttl", &options.ttl), ("renew", &options.renew)].map(|(method, value)| {
        let method = format_ident!("{method}");
        let Value { literal, source } = value.as_ref()?;
        let duration = match literal.map(|duration| millis(duration, &rt)) {
            Some(duration) => quote!(::core::option::Option::Some(#duration)),
            None => quote!(#rt::Delay::value(&(#source))),
        };
        Some(quote! {
            fn #method(&self) -> ::core::option::Option<::core::time::Duration> {
                #duration
            }
        })
    });
    quote_spanned! {ident.span().resolved_at(Span::mixed_site())=>
        const _: () = {
            use #private as #rt;

            #[automatically_derived]
            impl #impl_generics #rt::Lease for #ident #type_generics #where_clause {
                fn lease_name(&self) -> ::core::result::Result<#rt::LeaseName, #rt::Error> {
                    #raw
                    #rt::Lease::lease_name(&#name)
                }

                #(#durations)*
            }
        };
    }
}
