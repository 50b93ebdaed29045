//! Finds the types that the runtime's `probe` has to check, so that no signature and no lease
//! contains a raw database handle.

use proc_macro2::{Ident, Span, TokenStream};
use quote::{ToTokens, quote_spanned};
use syn::{
    AngleBracketedGenericArguments, BoundLifetimes, GenericArgument, GenericParam, Generics,
    Lifetime, PathArguments, PredicateType, ReturnType, Signature, Token, Type, TypeImplTrait,
    TypeParamBound, TypePath, WherePredicate, parse_quote, punctuated::Punctuated,
    visit_mut::VisitMut,
};

use super::sealed_pools;
use crate::function::{
    params::{self, Param, Params},
    signature::{find_ident, ungroup},
};

/// Statements that do not compile if a parameter is a raw handle. In their scope `__fence` must be
/// the runtime's `__private` module.
pub(crate) fn checks(list: &[Param], params: &Params) -> TokenStream {
    let generics = bounds_in_where(&params.generics);
    let admitted = list.iter().filter_map(|param| {
        let mut types = ReachableTypes::new(&params.impl_traits, &generics);
        types.visit(&param.field_type);
        types.check("admit", param.span)
    });
    admitted.chain(sealed_pools::checks(params)).collect()
}

/// The types of all values that can be obtained from a parameter, the outermost first.
pub(super) fn reachable_types(param: &Param, params: &Params) -> Vec<Type> {
    let generics = bounds_in_where(&params.generics);
    let mut types = ReachableTypes::new(&params.impl_traits, &generics);
    types.visit(&param.field_type);
    types.found
}

/// As [`checks`], for the type of a method's `self`.
pub(crate) fn receiver_check(sig: &Signature) -> Option<TokenStream> {
    let mut types = ReachableTypes::new(&[], &sig.generics);
    types.push(&parse_quote!(Self));
    types.check("admit", params::ends(sig.receiver()?))
}

/// The same for the lease type in the first parameter, `FenceCtx<Sqlite, Tenant<Pool>>`, because
/// `ctx.lease()` gives access to the lease.
pub(crate) fn lease_checks(fenced: &Type, generics: &Generics) -> TokenStream {
    let Type::Path(TypePath { path, .. }) = ungroup(fenced) else { return TokenStream::new() };
    let Some(last) = path.segments.last() else { return TokenStream::new() };
    let PathArguments::AngleBracketed(arguments) = &last.arguments else {
        return TokenStream::new();
    };
    let types = arguments.args.iter().filter_map(|argument| match argument {
        GenericArgument::Type(ty) => Some(ty),
        _ => None,
    });
    // The first type argument of `FenceCtx` and `FencedTx` is the database. Those of an alias may
    // be anything, so all of them are checked.
    let is_ours = last.ident == "FenceCtx" || last.ident == "FencedTx";
    field_checks(types.skip(usize::from(is_ours)), generics)
}

/// The same for the fields of a lease type.
pub(crate) fn field_checks<'a>(
    types: impl Iterator<Item = &'a Type>,
    generics: &Generics,
) -> TokenStream {
    let generics = bounds_in_where(generics);
    let kept = types.filter_map(|ty| {
        let mut types = ReachableTypes::new(&[], &generics);
        types.visit(ty);
        types.check("keep", params::ends(ty))
    });
    kept.collect()
}

/// The generics with all their bounds in the `where` clause too, so that there is one place to
/// look.
fn bounds_in_where(generics: &Generics) -> Generics {
    let mut generics = generics.clone();
    let bounds = generics.type_params().filter(|param| !param.bounds.is_empty()).map(|param| {
        let ident = &param.ident;
        WherePredicate::Type(PredicateType {
            attrs: Vec::new(),
            lifetimes: None,
            bounded_ty: parse_quote!(#ident),
            colon_token: Token![:](ident.span()),
            bounds: param.bounds.clone(),
        })
    });
    let bounds: Vec<WherePredicate> = bounds.collect();
    generics.make_where_clause().predicates.extend(bounds);
    generics
}

/// Collects the types of all values that can be obtained from a value of some type: behind
/// references, in containers, returned by functions. The arguments of functions do not count,
/// because `impl AsyncFn(&mut PgConnection)` *takes* a connection.
struct ReachableTypes<'a> {
    found: Vec<Type>,
    impl_traits: &'a [(Ident, TypeImplTrait)],
    generics: &'a Generics,
    /// The generics whose bounds were visited already.
    seen: Vec<&'a Ident>,
    /// The lifetimes of the enclosing binders, `for<'x>`, which are not in scope where the probe is
    /// called.
    bound: Vec<Ident>,
}

impl<'a> ReachableTypes<'a> {
    fn new(impl_traits: &'a [(Ident, TypeImplTrait)], generics: &'a Generics) -> Self {
        Self { found: Vec::new(), impl_traits, generics, seen: Vec::new(), bound: Vec::new() }
    }

    /// One statement for all types, so that there is one error even if several are refused. The
    /// spans make the compiler underline everything from `first` to `last`.
    fn check(&self, function: &str, (first, last): (Span, Span)) -> Option<TokenStream> {
        let mut verdicts = TokenStream::new();
        for (index, ty) in self.found.iter().enumerate() {
            let or = (index > 0).then(|| quote_spanned!(first=> |));
            let call = quote_spanned!(last=> ());
            verdicts
                .extend(quote_spanned!(first=> #or __fence::probe::<#ty>().fence_verdict #call));
        }
        let function = Ident::new(function, first);
        let arguments = quote_spanned!(last=> (#verdicts));
        let path = quote_spanned!(first=> __fence::#function);
        (!verdicts.is_empty()).then(|| quote_spanned!(last=> #path #arguments;))
    }

    fn push(&mut self, ty: &Type) {
        let mut ty = ty.clone();
        if !self.bound.is_empty() {
            InferLifetimes(self.bound.clone()).visit_type_mut(&mut ty);
        }
        self.found.push(ty);
    }

    /// Calls `look` for the part of a type that is behind the binder `for<'x>`.
    fn with_binder(&mut self, binder: Option<&BoundLifetimes>, look: impl FnOnce(&mut Self)) {
        let before = self.bound.len();
        self.bound.extend(binder.into_iter().flat_map(lifetimes_of));
        look(self);
        self.bound.truncate(before);
    }

    fn visit(&mut self, ty: &'a Type) {
        // `&(dyn A + B)` needs its parentheses; without the `&` a lint would call them unnecessary.
        let ty = ungroup(ty);
        match ty {
            Type::Reference(reference) => self.visit(&reference.elem),
            Type::Ptr(pointer) => self.visit(&pointer.elem),
            Type::Slice(slice) => self.visit(&slice.elem),
            Type::Array(array) => self.visit(&array.elem),
            Type::Tuple(tuple) => tuple.elems.iter().for_each(|elem| self.visit(elem)),
            Type::FnPtr(function) => {
                self.with_binder(function.lifetimes.as_ref(), |types| {
                    types.visit_output(&function.output)
                });
            }
            Type::Path(path) => self.visit_path(path, ty),
            Type::TraitObject(object) => {
                self.push(ty);
                self.visit_bounds(&object.bounds);
            }
            Type::Macro(_) => self.push(ty),
            _ => {}
        }
    }

    fn visit_path(&mut self, path: &'a TypePath, ty: &'a Type) {
        if is_primitive(path) {
            return;
        }
        self.push(ty);
        self.visit_generic(path);
        if let Some(qself) = &path.qself {
            self.visit(&qself.ty);
        }
        let impl_traits = self.impl_traits;
        if let Some((_, bounds)) = impl_traits.iter().find(|(name, _)| path.path.is_ident(name)) {
            self.visit_bounds(&bounds.bounds);
        }
        path.path.segments.iter().for_each(|segment| self.visit_arguments(&segment.arguments));
    }

    /// Visits the bounds of a declared generic, `F: Fn() -> Pool`, and types that can be made from
    /// it, `Pool: From<T>`.
    fn visit_generic(&mut self, path: &TypePath) {
        let generics = self.generics;
        let Some(param) = generics.type_params().find(|param| path.path.is_ident(&param.ident))
        else {
            return;
        };
        if path.qself.is_some() || self.seen.contains(&&param.ident) {
            return;
        }
        self.seen.push(&param.ident);
        for predicate in generics.where_clause.iter().flat_map(|clause| &clause.predicates) {
            let WherePredicate::Type(PredicateType { lifetimes, bounded_ty, bounds, .. }) =
                predicate
            else {
                continue;
            };
            let (bound, taken) = (mentions(bounded_ty, &param.ident), takes(bounds, &param.ident));
            self.with_binder(lifetimes.as_ref(), |types| {
                if bound || taken {
                    types.visit_bounds(bounds);
                }
                if taken && !bound {
                    types.visit(bounded_ty);
                }
            });
        }
    }

    fn visit_bounds(&mut self, bounds: impl IntoIterator<Item = &'a TypeParamBound>) {
        for bound in bounds {
            if let TypeParamBound::Trait(bound) = bound {
                self.with_binder(bound.lifetimes.as_ref(), |types| {
                    bound
                        .path
                        .segments
                        .iter()
                        .for_each(|segment| types.visit_arguments(&segment.arguments));
                });
            }
        }
    }

    fn visit_arguments(&mut self, arguments: &'a PathArguments) {
        match arguments {
            PathArguments::None => {}
            PathArguments::AngleBracketed(AngleBracketedGenericArguments { args, .. }) => {
                for argument in args {
                    match argument {
                        GenericArgument::Type(ty) => self.visit(ty),
                        GenericArgument::AssocType(assoc) => self.visit(&assoc.ty),
                        GenericArgument::Constraint(constraint) => {
                            self.visit_bounds(&constraint.bounds)
                        }
                        _ => {}
                    }
                }
            }
            PathArguments::Parenthesized(arguments) => self.visit_output(&arguments.output),
        }
    }

    fn visit_output(&mut self, output: &'a ReturnType) {
        if let ReturnType::Type(_, ty) = output {
            self.visit(ty);
        }
    }
}

fn mentions(tokens: &impl ToTokens, generic: &Ident) -> bool {
    find_ident(tokens.to_token_stream(), &generic.to_string()).is_some()
}

/// Whether a trait has the generic as a type argument: `From<T>`. An associated type does not
/// count: `Executor<'c, Database = DB>`.
fn takes(bounds: &Punctuated<TypeParamBound, Token![+]>, generic: &Ident) -> bool {
    let traits = bounds.iter().filter_map(|bound| match bound {
        TypeParamBound::Trait(bound) => bound.path.segments.last(),
        _ => None,
    });
    traits
        .filter_map(|last| match &last.arguments {
            PathArguments::AngleBracketed(arguments) => Some(&arguments.args),
            _ => None,
        })
        .flatten()
        .any(|argument| matches!(argument, GenericArgument::Type(ty) if mentions(ty, generic)))
}

fn lifetimes_of(binder: &BoundLifetimes) -> impl Iterator<Item = Ident> {
    binder.lifetimes.iter().filter_map(|param| match param {
        GenericParam::Lifetime(param) => Some(param.lifetime.ident.clone()),
        _ => None,
    })
}

/// Replaces these lifetimes by `'_`, so that the compiler infers them.
struct InferLifetimes(Vec<Ident>);

impl VisitMut for InferLifetimes {
    fn visit_lifetime_mut(&mut self, lifetime: &mut Lifetime) {
        if self.0.contains(&lifetime.ident) {
            *lifetime = Lifetime::new("'_", lifetime.span());
        }
    }
}

/// Primitive types are never raw handles and need no probe.
fn is_primitive(path: &TypePath) -> bool {
    const PRIMITIVES: &[&str] = &[
        "bool", "char", "str", "u8", "u16", "u32", "u64", "u128", "usize", "i8", "i16", "i32",
        "i64", "i128", "isize", "f32", "f64",
    ];
    path.qself.is_none() && PRIMITIVES.iter().any(|primitive| path.path.is_ident(primitive))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::diag::source;

    fn asked(parameter: &str) -> Vec<String> {
        let sig = syn::parse_str(&format!(
            "fn f<T, F: Fn() -> Out, I, M, DB>(ctx: &C, a: {parameter}) where I: Iterator<Item =
                Row> + Into<I>,
                Pool: From<M>, (M,): Into<A>, for<'c> &'c mut DB::Connection:
                  Executor<'c, Database = DB>"
        ))
        .unwrap();
        let params = Params::without_context(&sig);
        let generics = bounds_in_where(&params.generics);
        let mut types = ReachableTypes::new(&params.impl_traits, &generics);
        types.visit(&params.list[0].field_type);
        types.found.iter().map(source).collect()
    }

    #[test]
    fn what_the_probe_is_asked() {
        for (parameter, types) in [
            ("i64", &[][..]),
            ("&str", &[]),
            ("&mut [u8; 4]", &[]),
            ("&Deps", &["Deps"]),
            ("Arc<Deps>", &["Arc<Deps>", "Deps"]),
            ("(i64, Option<&Pool>)", &["Option<&'__arg0 Pool>", "Pool"]),
            ("HashMap<String, Vec<u8>>", &["HashMap<String, Vec<u8>>", "String", "Vec<u8>"]),
            ("&(dyn Send + Sync)", &["dyn Send + Sync"]),
            ("fn(&mut Conn) -> Out", &["Out"]),
            ("&dyn Fn(&mut Conn) -> Out", &["dyn Fn(&mut Conn) -> Out", "Out"]),
            ("impl Iterator<Item = Row>", &["ImplIterator0", "Row"]),
            ("impl Fn(Conn) -> Out", &["ImplFn0", "Out"]),
            ("Vec<impl Into<A>>", &["Vec<ImplInto0>", "ImplInto0", "A"]),
            ("impl Iterator<Item: Into<A>>", &["ImplIterator0", "A"]),
            ("T", &["T"]),
            ("&F", &["F", "Out"]),
            ("M", &["M", "M", "Pool", "A"]),
            ("DB", &["DB", "DB"]),
            ("Vec<I>", &["Vec<I>", "I", "Row", "I"]),
            (
                "<Vec<A> as IntoIterator>::IntoIter",
                &["<Vec<A> as IntoIterator>::IntoIter", "Vec<A>", "A"],
            ),
            ("for<'x> fn(&'x str) -> Out<'x>", &["Out<'_>"]),
            (
                "&dyn for<'x> Fn(&'x str) -> Out<'x>",
                &["dyn for<'x>Fn(&'x str) -> Out<'x>", "Out<'_>"],
            ),
        ] {
            assert_eq!(asked(parameter), types, "{parameter}");
        }
    }
}
