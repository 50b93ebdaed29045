//! `#[fenced_job]`: a constructor that contains the async function and the job's type.

use proc_macro2::{Ident, Span, TokenStream};
use quote::{ToTokens, format_ident, quote, quote_spanned};
use syn::{
    FnArg, GenericParam, Generics, Index, Receiver, Signature, Type, parse_quote, spanned::Spanned,
};

use super::{job_options, with_braces_of};
use crate::{
    check::{own_token, raw_handles, sealed_pools},
    function::{forwarded_attrs, item::Item, params},
    model::job::Job,
    names,
};

pub(super) fn expand(job: &Job) -> TokenStream {
    let Job { item: Item { attrs, vis, sig, body }, options, context, returns, params, .. } = job;
    let krate = &options.krate;
    let private = quote!(#krate::__private);
    // A short alias for `private` inside the constructor, unlikely to clash with a name in user
    // code.
    let rt = quote!(__fence);

    // Lints about names ignore names that come from a macro, so both get the macro's hygiene.
    let hygiene = sig.ident.span().resolved_at(Span::mixed_site());
    let function = format_ident!("__fenced_{}", sig.ident, span = hygiene);
    let job_type = format_ident!("__Fenced{}", names::camel(&sig.ident), span = hygiene);

    let inner = inner_function(job, &function);
    let constructor = constructor(job, &private);
    let outer_attrs = forwarded_attrs::outside(attrs);

    let (impl_generics, type_generics, where_clause) = params.field_generics.split_for_impl();
    let fields = params.list.iter().map(|param| &param.field_type);
    let marker = Marker(params.marker_generics(sig));
    let marker_type = marker.field_type();
    let lease_type = projection(context, "Context", "Lease", &rt);

    let name = names::plain(&sig.ident);
    let lease = job_options::lease(job, &quote!(Self::Lease), &rt);
    let work = job_options::work(job, &rt)
        .map(|work| quote_spanned!(hygiene=> fn work(&self) -> #rt::Work { #work }));
    let lease_options = job_options::lease_options(options, &rt);
    let computed_options = job_options::computed_options(job, &rt).map(|options| {
        quote_spanned! {hygiene=>
            fn options(&self, __options: #rt::LeaseOptions) -> #rt::LeaseOptions { #options }
        }
    });
    let lease_checks = raw_handles::lease_checks(context, &params.generics);
    let checks = raw_handles::checks(&params.list, params);
    let plain_pools = sealed_pools::plain_pools(&job.item, params);
    let own_tokens = own_token::checks(&job.item, params, job.options.work.is_some());
    let own_generics = turbofish(&sig.generics, 0);
    let arguments = (0..params.list.len()).map(Index::from);

    let names = params.list.iter().map(|param| &param.name);
    let job_generics = turbofish(&params.generics, params.impl_traits.len());
    let marker_value = marker.value();

    // With this span, compiler errors about the whole `impl` point at the function's name.
    let implementation = quote_spanned! {hygiene=>
        impl #impl_generics #rt::Body for #job_type #type_generics #where_clause {
            type Context = #context;
            type Lease = #lease_type;
            type Returns = #returns;

            fn name() -> &'static ::core::primitive::str {
                ::core::concat!(::core::module_path!(), "::", #name)
            }

            fn lease(&self) -> Self::Lease {
                #lease
            }

            #work

            #computed_options

            fn error(&self) -> fn(&Self::Returns) -> #rt::JobError<'_> {
                |__result| #rt::returned(__result).fence_error()
            }

            async fn run(self, ctx: &Self::Context) -> Self::Returns {
                #lease_checks
                #checks
                #plain_pools
                #own_tokens
                #function #own_generics (ctx, #(self.#arguments),*).await
            }
        }
    };
    let value = quote_spanned! {hygiene=>
        let __options = #lease_options;
        #rt::Job(#job_type #job_generics (#(#names,)* #marker_value), __options)
    };

    let block = with_braces_of(
        body,
        quote! {
            use #private as #rt;

            #inner

            struct #job_type #impl_generics (#(#fields,)* #marker_type) #where_clause;

            #implementation

            #value
        },
    );
    // Clippy would ask to elide lifetimes that a job must name, because its return type cannot
    // elide them, and it would count the lines of the body twice.
    quote! {
        #[allow(clippy::needless_lifetimes, clippy::too_many_lines)]
        #(#outer_attrs)*
        #vis #constructor #block
    }
}

/// The user's async function under the name `function`.
pub(super) fn inner_function(job: &Job, function: &Ident) -> TokenStream {
    let Job { item: Item { attrs, sig, body, .. }, options, params, .. } = job;
    let inner_attrs = forwarded_attrs::inside(attrs, &names::plain(&sig.ident));
    let mut inner_sig = Signature { ident: function.clone(), ..sig.clone() };
    // No warning if the body does not use a parameter that the attribute uses.
    for (input, param) in inner_sig.inputs.iter_mut().rev().zip(params.list.iter().rev()) {
        if let FnArg::Typed(input) = input
            && options.uses(param)
        {
            input.attrs.push(parse_quote!(#[allow(unused_variables)]));
        }
    }
    quote! {
        #[allow(clippy::unused_async)]
        #[deny(unused_must_use)]
        #(#inner_attrs)*
        #inner_sig #body
    }
}

/// `fn reconcile<'a>(deps: &'a Deps, run: i64) -> impl FencedJob<…>`
pub(super) fn constructor(job: &Job, rt: &TokenStream) -> TokenStream {
    let Job { item: Item { sig, .. }, context, returns, params, .. } = job;
    let (function, name) = (&sig.fn_token, &sig.ident);
    let (impl_generics, _, where_clause) = params.generics.split_for_impl();
    let arguments = params.list.iter().map(|param| {
        let (name, ty) = (&param.name, &param.ty);
        quote!(#name: #ty)
    });
    let receiver = sig.receiver().map(|it| Receiver { mutability: None, ..it.clone() });
    let arguments = receiver.iter().map(ToTokens::to_token_stream).chain(arguments);
    // This `impl` has the edition of this crate, in which it captures every lifetime. The user's
    // crate may have an older edition.
    let captures = quote_spanned!(Span::mixed_site().located_at(returns.span())=> impl);
    quote! {
        #function #name #impl_generics (#(#arguments),*)
        -> #captures #rt::JobForFenceRun<#context, #returns> #where_clause
    }
}

/// `<Type as Trait>::Member` with the span of `Type`. If the type does not implement the trait, the
/// error points at the type. The compiler shows it only once for all projections, because it drops
/// identical errors at the same place.
pub(super) fn projection(ty: &Type, of: &str, member: &str, rt: &TokenStream) -> TokenStream {
    let (first, last) = params::ends(ty);
    let of = Ident::new(of, first);
    let member = Ident::new(member, last);
    let open = quote_spanned!(first=> <);
    quote_spanned!(last=> #open #ty as #rt::#of>::#member)
}

/// `::<DB, N, _>`: the types and constants, then `inferred` times `_`. Lifetimes are inferred,
/// because the compiler does not accept late-bound ones here.
pub(super) fn turbofish(generics: &Generics, inferred: usize) -> TokenStream {
    let mut arguments: Vec<TokenStream> = generics
        .params
        .iter()
        .filter_map(|param| match param {
            GenericParam::Lifetime(_) => None,
            GenericParam::Type(param) => Some(param.ident.to_token_stream()),
            GenericParam::Const(param) => Some(param.ident.to_token_stream()),
        })
        .collect();
    if arguments.is_empty() {
        return TokenStream::new();
    }
    arguments.extend(std::iter::repeat_n(quote!(_), inferred));
    quote!(::<#(#arguments),*>)
}

/// A last field, a `PhantomData`, that uses these generics. Perhaps no other field uses them, and
/// an unused generic is an error.
struct Marker<'a>(Vec<&'a GenericParam>);

impl Marker<'_> {
    fn field_type(&self) -> Option<TokenStream> {
        let used: Vec<TokenStream> = self
            .0
            .iter()
            .filter_map(|param| match param {
                GenericParam::Lifetime(param) => {
                    let lifetime = &param.lifetime;
                    Some(quote!(&#lifetime ()))
                }
                GenericParam::Type(param) => {
                    let ident = &param.ident;
                    Some(quote!(*const #ident))
                }
                GenericParam::Const(_) => None,
            })
            .collect();
        // `fn() -> T` is `Send` even if `T` is not.
        (!self.0.is_empty()).then(|| quote!(::core::marker::PhantomData<fn() -> (#(#used,)*)>))
    }

    fn value(&self) -> Option<TokenStream> {
        (!self.0.is_empty()).then(|| quote!(::core::marker::PhantomData))
    }
}
