//! Reports writes through a pool in a function's body, wherever the pool comes from: a field, a
//! static, a function. The syntax shows which expressions may be a pool, and each gets a type
//! check. The runtime's `pool_write` then decides by type.
//!
//! A program that compiles must keep compiling. So `common_forms`, which has all the errors, must
//! not grow. Add a spelling to `other_forms`, which only warns.

mod call;
mod common_forms;
mod fenced_pool;
mod orm_calls;
mod other_forms;
mod position;
mod queries;
#[cfg(test)]
mod tests;
mod type_check;

use proc_macro2::{Ident, TokenStream, TokenTree};
use quote::quote;
use syn::Path;

use self::{call::MethodCall, position::Position, queries::Scope};
use crate::{
    check::body::{first_name, is_shadowed, mentions, regroup},
    function::item::Item,
};

/// Adds the checks to the body. A body that contains the name `unfenced` is not checked, because it
/// says openly that it writes without the fence.
pub(crate) fn refuse(item: &mut Item, krate: &Path) {
    let body = item.body.statements.clone();
    if mentions(body.clone(), "unfenced") {
        return;
    }
    let lent = first_name(item).filter(|name| !is_shadowed(&body, name));
    let mut checks = Checks { lent, is_method: item.sig.receiver().is_some(), found: false };
    let checked = checks.insert(body, Scope::default(), None);
    if checks.found {
        item.body.statements = quote! {
            use #krate::__private::{
                Ask as _, Pass as _, ask as fence_ask, ask_type as fence_ask_type,
            };
            #checked
        };
    }
}

struct Checks {
    /// The name of the context or transaction, which is never a pool.
    lent: Option<Ident>,
    is_method: bool,
    /// Whether any check was inserted.
    found: bool,
}

impl Checks {
    /// The body with a type check around every expression that may be a pool.
    fn insert(
        &mut self,
        body: TokenStream,
        mut scope: Scope,
        outer: Option<&Position<'_>>,
    ) -> TokenStream {
        let tokens = Vec::from_iter(body);
        let mut out = Vec::new();
        for (at, token) in tokens.iter().enumerate() {
            let position = Position { tokens: &tokens, at, outer };
            match (token, position.before()) {
                // The imports of the body, `fence_ask` among them, do not reach into a `mod`.
                (_, [.., TokenTree::Ident(word), TokenTree::Ident(_)]) if word == "mod" => {
                    out.push(token.clone());
                }
                (TokenTree::Group(group), _) => {
                    if let Some(call) = MethodCall::at(position, &scope) {
                        self.push_arguments(&mut out, &call);
                    } else {
                        let inner = self.insert(group.stream(), scope.nested(), Some(&position));
                        out.push(regroup(group, inner));
                    }
                }
                _ => out.push(token.clone()),
            }
            scope.advance(&tokens, at);
        }
        out.into_iter().collect()
    }

    /// Appends the call's arguments to `out`, which ends in its receiver and method.
    fn push_arguments(&mut self, out: &mut Vec<TokenTree>, call: &MethodCall<'_>) {
        let lent = self.lent.as_ref();
        let mut argument = common_forms::argument(call, self.is_method);
        let mut receiver =
            common_forms::receiver(call, self.is_method).filter(|_| argument.is_none());
        if !call.position.is_in_unknown_macro() {
            argument = other_forms::connection(call, lent)
                .or(argument)
                .or_else(|| other_forms::argument(call, lent));
            receiver = receiver.or_else(|| other_forms::receiver(call, lent));
        }
        if fenced_pool::is_argument(call, lent) {
            argument = argument.and_then(|_| fenced_pool::check(call, lent));
        }
        if fenced_pool::is_receiver(call, lent) {
            receiver = receiver.and_then(|_| fenced_pool::check(call, lent));
        }
        let receiver = receiver.filter(|_| !call.is_on(lent));
        self.found |= argument.is_some() || receiver.is_some();

        let mut arguments = call.parentheses.stream();
        if !common_forms::has_direct_executor(call) {
            arguments = self.insert(arguments, call.scope.nested(), Some(&call.position));
        }
        if let Some(check) = argument {
            arguments = check.around_argument(arguments, call.parentheses.span());
        }
        out.push(regroup(call.parentheses, arguments));
        if let Some(check) = receiver {
            check.around_receiver(out);
        }
    }
}
