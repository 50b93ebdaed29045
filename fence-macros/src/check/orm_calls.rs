//! Recognizes calls that may write through a SeaORM connection. The names are common, so a call
//! counts only with the feature `sea-orm`, and only if it is awaited at once.

use proc_macro2::{Group, TokenTree};

use super::{body::is_punct, pool_writes::place};

/// `model.insert(&state.db).await`, `query.exec(db).await`.
pub(super) fn writes_through_argument(method: &str, arguments: &Group, next: &[TokenTree]) -> bool {
    let is_write = ["insert", "update", "update_without_returning", "save", "delete", "exec"]
        .contains(&method)
        || method.starts_with("exec_with");
    let is_prefix = |token: &TokenTree| is_punct(Some(token), '&') || is_punct(Some(token), '*');
    is_write && is_awaited(next) && {
        let argument: Vec<TokenTree> =
            arguments.stream().into_iter().skip_while(is_prefix).collect();
        place(&argument) == Some(0)
    }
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
