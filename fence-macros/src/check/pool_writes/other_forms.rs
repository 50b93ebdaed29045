//! The less usual spellings of a write, in which `#[allow(deprecated)]` allows a pool.
//!
//! Correct code has these shapes too, such as `http.execute(request)`, and a check must not stop it
//! from compiling. So a spelling stays silent where a check could do one of these:
//!
//! * see a type that is not inferred yet, which the compiler would then take for a pool;
//! * run in a constant, which an awaited call rules out;
//! * move a variable, evaluate an expression twice, or change what a future borrows.

use proc_macro2::{Delimiter, Ident, TokenTree};
use quote::quote;

use super::{
    call::{
        MethodCall, fields_start, is_named_like_a_pool, is_upper_case, variable, without_references,
    },
    common_forms::is_temporary,
    orm_calls,
    position::Position,
    queries::{Effect, literal_effect},
    type_check::{Access, TypeCheck},
};
use crate::check::body::{is_punct, is_word};

/// The check of `conn` in `query.execute(&mut *conn)`. The argument itself has the same type for a
/// pool's connection as for a fenced one.
pub(super) fn connection(call: &MethodCall<'_>, context: Option<&Ident>) -> Option<TypeCheck> {
    let argument = call.arguments();
    let connection = match &argument[..] {
        [and, keyword, star, connection @ ..]
            if is_punct(Some(and), '&')
                && is_word(Some(keyword), "mut")
                && is_punct(Some(star), '*') =>
        {
            connection
        }
        [_, dot, TokenTree::Ident(method), TokenTree::Group(_)]
            if is_punct(Some(dot), '.') && (method == "as_mut" || method == "deref_mut") =>
        {
            &argument[..1]
        }
        _ => return None,
    };
    let access = match connection {
        // A variable that owns its connection is `mut`. One from `tx.connection()` need not be.
        [TokenTree::Ident(name)] if call.position.is_declared_mut(name) => {
            let is_acquired = call.position.assigned(name).is_some_and(|(_, it)| acquires(it));
            if !is_acquired && call.position.may_outlive_variables(context) {
                return None;
            }
            Access::Borrow(connection.to_vec())
        }
        _ if acquires(connection) => Access::DereferencedValue,
        _ => return None,
    };
    runs_write(call).then(|| TypeCheck::allowable(access))
}

/// The check of `pool` in `own_query!("INSERT …").fetch_one(pool)` or `purge().execute(pool)`.
pub(super) fn argument(call: &MethodCall<'_>, context: Option<&Ident>) -> Option<TypeCheck> {
    let argument = call.arguments();
    let visibly_writes = query_effect(call) == Some(Effect::Write);
    if let [source @ .., _dot, method, _] = &argument[..]
        && is_word(Some(method), "as_ref")
    {
        return source_of_as_ref(source, call, context).filter(|_| visibly_writes);
    }
    let is_write = orm_calls::writes_through_argument(call) || runs_write(call);
    let has_known_type = match origin(&argument, call.position) {
        Some(Origin::Place | Origin::Accessor) => true,
        // A query takes any executor, so it cannot be what decides the function's type.
        Some(Origin::Function) => visibly_writes,
        None => false,
    };
    if !is_write || !has_known_type {
        return None;
    }
    if is_punct(argument.first(), '*') {
        return None;
    }
    if is_punct(argument.first(), '&') || is_value(&argument) {
        return Some(TypeCheck::allowable(Access::Value));
    }
    let may_borrow = argument.last().is_some_and(is_named_like_a_pool)
        && !call.position.may_outlive_variables(context);
    may_borrow.then(|| TypeCheck::allowable(Access::Borrow(argument)))
}

/// The check of `app.data` in `query.fetch_one(app.data.as_ref())`. The result of `as_ref` cannot
/// be checked, because its type may depend on the method that takes it.
fn source_of_as_ref(
    source: &[TokenTree],
    call: &MethodCall<'_>,
    context: Option<&Ident>,
) -> Option<TypeCheck> {
    let may_borrow = path_start(source) == Some(0)
        && origin(source, call.position).is_some()
        && !call.position.may_outlive_variables(context);
    // An executor is a reference to a pool.
    let reference = quote!(&#(#source)*).into_iter().collect();
    may_borrow.then(|| TypeCheck::allowable(Access::Borrow(reference)))
}

/// The check of the receiver in `state.pool().begin()` or `db.execute(statement)`. Its type is
/// always known, because the compiler needs it to find the method.
pub(super) fn receiver(call: &MethodCall<'_>, context: Option<&Ident>) -> Option<TypeCheck> {
    // `timeout(limit, state.pool().begin()).await`
    let is_in_awaited_call = call.always_writes()
        && is_value(call.receiver)
        && call.position.after().is_empty()
        && call.position.outer.is_some_and(|outer| outer.is_awaited());
    if !(call.position.is_awaited() || is_in_awaited_call) || call.query.is_some() {
        return None;
    }
    let is_write = if call.runs_sql() || call.method.starts_with("execute") {
        let argument = call.arguments();
        let effect = match call.scope.value(&argument) {
            Some(sql) => sql.effect,
            None => literal_effect(&argument, call.position),
        };
        !argument.is_empty() && call.writes(effect)
    } else {
        call.always_writes()
    };
    if !is_write {
        return None;
    }
    if is_value(call.receiver) {
        return Some(TypeCheck::allowable(Access::Value));
    }
    let place = &call.receiver[path_start(call.receiver)?..];
    let may_borrow =
        may_hold_a_pool(place, call.position) && !call.position.may_outlive_variables(context);
    may_borrow.then(|| TypeCheck::allowable(Access::Borrow(place.to_vec())))
}

/// A variable that a check has borrowed stays in the job's future after it is moved, so it would
/// have to be `Send`. This leaves out those that look neither like a pool nor like a reference.
fn may_hold_a_pool(place: &[TokenTree], position: Position<'_>) -> bool {
    let [token @ TokenTree::Ident(name)] = place else { return true };
    let is_named = is_named_like_a_pool(token) || is_upper_case(token);
    let Some((position, value)) = position.assigned(name) else { return is_named };
    let is_reference = is_punct(value.first(), '&');
    acquires(value) || origin(value, position).is_some() && (is_named || is_reference)
}

/// Whether the receiver may be a query, and running it counts as a write.
fn runs_write(call: &MethodCall<'_>) -> bool {
    query_effect(call).is_some_and(|effect| call.writes(effect))
}

/// The effect of the receiver, if it is a query of sqlx, or the result of a call or a macro.
fn query_effect(call: &MethodCall<'_>) -> Option<Effect> {
    if call.query.is_some() {
        return call.query;
    }
    let assigned = variable(call.receiver).and_then(|name| call.position.assigned(name));
    let (position, query) = assigned.unwrap_or((call.position, call.receiver));
    if !call.runs_sql() || !matches!(query.last(), Some(TokenTree::Group(_))) {
        return None;
    }
    let effect = literal_effect(query, position);
    (effect == Effect::Write || call.position.is_awaited()).then_some(effect)
}

/// Whether the expression is like `pool.acquire().await?`.
fn acquires(expression: &[TokenTree]) -> bool {
    is_value(expression)
        && expression.iter().any(|token| is_word(Some(token), "acquire"))
        && !expression.iter().any(|token| is_punct(Some(token), ','))
}

/// Where a value that may be a pool comes from.
enum Origin {
    /// A field or a static.
    Place,
    /// A method such as `state.pool()`.
    Accessor,
    /// A function such as `db::pool()`. If it is generic, its type depends on its use.
    Function,
}

/// The origin of the expression, or of the value that was assigned to it if it is a variable.
/// `text.parse()?` has none, because its type usually depends on its use.
fn origin(expression: &[TokenTree], position: Position<'_>) -> Option<Origin> {
    match without_references(expression) {
        [name] if is_upper_case(name) => Some(Origin::Place),
        [TokenTree::Ident(name)] => {
            let (position, value) = position.assigned(name)?;
            origin(value, position)
        }
        [inner @ .., _dot, TokenTree::Ident(method), TokenTree::Group(_)]
            if method == "clone" || method == "get_ref" =>
        {
            origin(inner, position)
        }
        // `tx.connection()` is fenced.
        [.., method, TokenTree::Group(_)] if is_word(Some(method), "connection") => None,
        [function @ .., TokenTree::Group(arguments)] => {
            let (name, before) = function.split_last()?;
            let may_return_a_pool = arguments.stream().is_empty()
                && path_start(function) == Some(0)
                && is_named_like_a_pool(name);
            let is_method = is_punct(before.last(), '.');
            may_return_a_pool.then_some(if is_method { Origin::Accessor } else { Origin::Function })
        }
        field @ [.., TokenTree::Ident(_)] if path_start(field) == Some(0) => Some(Origin::Place),
        _ => None,
    }
}

/// Whether the tokens end in a call, `?` or `.await`, whose result a check may move.
fn is_value(tokens: &[TokenTree]) -> bool {
    match tokens {
        _ if is_temporary(tokens) => true,
        // Parsing rejects a keyword, as in `match (*pool)`.
        [.., name, TokenTree::Group(arguments)] => {
            arguments.delimiter() == Delimiter::Parenthesis
                && syn::parse2::<Ident>(name.clone().into()).is_ok()
        }
        _ => is_punct(tokens.last(), '?') || is_word(tokens.last(), "await"),
    }
}

/// As `place`, but also for a path through modules, `db::POOL`. A path through a type is left
/// out, because a copy of `Batch::EMPTY` could not infer the type's parameters.
fn path_start(tokens: &[TokenTree]) -> Option<usize> {
    let mut before = &tokens[..fields_start(tokens)?];
    while let [rest @ .., first, second] = before
        && is_punct(Some(first), ':')
        && is_punct(Some(second), ':')
    {
        let [rest @ .., module @ TokenTree::Ident(name)] = rest else { return None };
        let is_module = syn::parse2::<syn::Path>(module.clone().into()).is_ok()
            && name.to_string().starts_with(char::is_lowercase);
        if !is_module || is_punct(rest.last(), '$') {
            return None;
        }
        before = rest;
    }
    Some(before.len())
}
