//! Recognizes the one pool through which a job's body may write: the variable in
//! `let pool = ctx.fenced_pool().await?;`.

use proc_macro2::{Ident, TokenTree};

use super::{
    call::{MethodCall, variable, without_references},
    position::Position,
};
use crate::check::body::{is_punct, is_word};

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
        && is_word(Some(method), "fenced_pool")
        && is_word(Some(keyword), "await")
        && is_punct(Some(mark), '?')
}
