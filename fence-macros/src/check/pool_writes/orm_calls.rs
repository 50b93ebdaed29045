//! Recognizes calls that may write through a SeaORM connection. The names are common, so a call
//! counts only with the feature `sea-orm`, and only if it is awaited at once.

use proc_macro2::{Group, TokenTree};

use super::call::{MethodCall, is_named_like_a_pool, place, without_references};
use crate::check::body::is_word;

/// `model.insert(&state.db).await`, `query.exec(db).await`.
pub(super) fn writes_through_argument(call: &MethodCall<'_>) -> bool {
    let is_write = ["insert", "update", "update_without_returning", "save", "delete", "exec"]
        .contains(&&*call.method)
        || call.method.starts_with("exec_with");
    is_write && counts(call)
}

/// A check would keep the compiler from inferring the type of a variable or a call, as in
/// `cache.save(item.into())`. So those are checked only if they are named like a connection.
pub(super) fn may_be_a_connection(arguments: &Group) -> bool {
    let mut tokens = without_references(&Vec::from_iter(arguments.stream())).to_vec();
    let call = tokens.pop_if(|last| matches!(last, TokenTree::Group(it) if it.stream().is_empty()));
    let is_field = call.is_none() && tokens.len() > 1;
    place(&tokens) == Some(0) && (is_field || tokens.iter().any(is_named_like_a_pool))
}

/// `state.db.transaction(…).await`.
pub(super) fn writes_through_receiver(call: &MethodCall<'_>) -> bool {
    let methods = [
        "begin_with_config",
        "begin_with_options",
        "execute_raw",
        "execute_unprepared",
        "transaction",
        "transaction_with_config",
    ];
    methods.contains(&&*call.method) && counts(call) && !is_read_only(call)
}

/// `db.begin_with_config(None, Some(AccessMode::ReadOnly))`.
fn is_read_only(call: &MethodCall<'_>) -> bool {
    let Some(TokenTree::Group(mode)) = call.arguments().pop() else { return false };
    let mode = Vec::from_iter(mode.stream());
    call.method.ends_with("_with_config") && is_word(mode.last(), "ReadOnly")
}

fn counts(call: &MethodCall<'_>) -> bool {
    cfg!(feature = "sea-orm") && call.position.is_awaited()
}
