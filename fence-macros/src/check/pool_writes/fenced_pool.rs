//! Recognizes the pool through which a job's body may write: the variable in
//! `let pool = ctx.fenced_pool().await?;`, or in the same statement with `fenced_pool_from(&db)`.
//! In a transaction's closure, its writes are errors.

use proc_macro2::{Ident, TokenTree};

use super::{
    call::{MethodCall, variable, without_references},
    position::Position,
    type_check::{Access, Severity, TypeCheck},
};
use crate::check::body::{is_punct, is_word};

/// The context's methods whose closure gets a transaction. The closure of a guard begins its own,
/// and may do so on the fenced pool.
const TRANSACTIONS: [&str; 7] = [
    "transaction",
    "transaction_with",
    "complete",
    "complete_with",
    "step",
    "batches",
    "batches_with_delay",
];

/// The check of a call that writes through the fenced pool. Inside a transaction's closure, the
/// write looks atomic with the transaction, but commits on its own.
pub(super) fn check(call: &MethodCall<'_>, context: Option<&Ident>) -> Option<TypeCheck> {
    let check = TypeCheck { access: Access::None, severity: Severity::OutsideTransaction };
    is_in_transaction(call, context).then_some(check)
}

/// Whether the call is in the closure of a transaction or step, where a check can be inserted.
pub(super) fn is_in_transaction(call: &MethodCall<'_>, context: Option<&Ident>) -> bool {
    let is_in_closure = call.position.outwards().any(|position| {
        // Other arguments, such as the first cursor of `batches`, precede the closure's `|tx|`.
        position.before().iter().any(|token| is_punct(Some(token), '|'))
            && position.outer.is_some_and(|outer| is_transaction(*outer, context))
    });
    is_in_closure && !call.position.is_in_unknown_macro()
}

/// Whether these are the parentheses in `ctx.complete(…)` or `ctx.on(&db).complete(…)`.
fn is_transaction(position: Position<'_>, context: Option<&Ident>) -> bool {
    let [receiver @ .., dot, TokenTree::Ident(method)] = position.before() else { return false };
    let receiver = match receiver {
        [context @ .., _dot, on, TokenTree::Group(_)] if is_word(Some(on), "on") => context,
        context => context,
    };
    is_punct(Some(dot), '.')
        && TRANSACTIONS.iter().any(|name| method == name)
        && variable(receiver).is_some_and(|name| Some(name) == context)
}

/// `query.execute(&pool)`
pub(super) fn is_argument(call: &MethodCall<'_>, context: Option<&Ident>) -> bool {
    let arguments = call.arguments();
    matches!(without_references(&arguments),
        [TokenTree::Ident(name)] if is_bound(name, call.position, context))
}

/// `pool.begin()`
pub(super) fn is_receiver(call: &MethodCall<'_>, context: Option<&Ident>) -> bool {
    variable(call.receiver).is_some_and(|name| is_bound(name, call.position, context))
}

fn is_bound(name: &Ident, position: Position<'_>, context: Option<&Ident>) -> bool {
    let Some((binding, value)) = position.assigned(name) else { return false };
    let [TokenTree::Ident(receiver), _, method, TokenTree::Group(_), _, keyword, mark] = value
    else {
        return false;
    };
    // With `let mut`, an inner block could assign another pool.
    is_word(binding.before().last(), "let")
        && Some(receiver) == context
        && (is_word(Some(method), "fenced_pool") || is_word(Some(method), "fenced_pool_from"))
        && is_word(Some(keyword), "await")
        && is_punct(Some(mark), '?')
}
