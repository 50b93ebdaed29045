//! Recognizes calls that may write through a SeaORM connection. The names are common, so a call
//! counts only with the feature `sea-orm`, and only if it is awaited at once.

use proc_macro2::{Group, TokenTree};

use super::{body::is_punct, pool_writes::place};

/// `model.insert(&state.db).await`, `query.exec(db).await`.
pub(super) fn writes_through_argument(method: &str, arguments: &Group, next: &[TokenTree]) -> bool {
    let is_write = ["insert", "update", "update_without_returning", "save", "delete", "exec"]
        .contains(&method)
        || method.starts_with("exec_with");
    is_write && is_awaited(next) && may_be_a_connection(arguments)
}

/// A check would keep the compiler from inferring the type of a variable or a call, as in
/// `cache.save(item.into())`. So those are checked only if they are named like a connection.
fn may_be_a_connection(arguments: &Group) -> bool {
    let is_prefix = |token: &TokenTree| is_punct(Some(token), '&') || is_punct(Some(token), '*');
    let mut tokens: Vec<TokenTree> = arguments.stream().into_iter().skip_while(is_prefix).collect();
    let call = tokens.pop_if(|last| matches!(last, TokenTree::Group(it) if it.stream().is_empty()));
    let is_named = tokens.iter().map(TokenTree::to_string).any(|name| {
        matches!(name.rsplit('_').next(), Some("db" | "database" | "conn" | "connection" | "pool"))
    });
    place(&tokens) == Some(0) && (is_named || call.is_none() && tokens.len() > 1)
}

/// `state.db.transaction(…).await`.
pub(super) fn writes_through_receiver(method: &str, next: &[TokenTree]) -> bool {
    let methods = [
        "begin_with_config",
        "begin_with_options",
        "execute_raw",
        "execute_unprepared",
        "transaction",
        "transaction_with_config",
    ];
    methods.contains(&method) && is_awaited(next)
}

fn is_awaited(next: &[TokenTree]) -> bool {
    cfg!(feature = "sea-orm") && matches!(next, [_, TokenTree::Ident(word), ..] if word == "await")
}
