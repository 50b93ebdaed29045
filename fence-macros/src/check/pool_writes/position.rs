//! What surrounds a token: the declarations before it, and the async blocks that contain it.

use std::iter::successors;

use proc_macro2::{Ident, TokenTree};

use super::{call::variable, queries::assignment};
use crate::check::body::{binds, is_punct, is_word};

/// A token among those of its group.
#[derive(Clone, Copy)]
pub(super) struct Position<'a> {
    pub(super) tokens: &'a [TokenTree],
    pub(super) at: usize,
    /// The position of the group, unless that is the function's body.
    pub(super) outer: Option<&'a Position<'a>>,
}

impl<'a> Position<'a> {
    pub(super) fn before(self) -> &'a [TokenTree] {
        &self.tokens[..self.at]
    }

    pub(super) fn after(self) -> &'a [TokenTree] {
        &self.tokens[self.at + 1..]
    }

    /// Whether `.await` follows.
    pub(super) fn is_awaited(self) -> bool {
        is_word(self.after().get(1), "await")
    }

    /// The latest assignment to the variable, and the expression that it assigns.
    pub(super) fn assigned(self, name: &Ident) -> Option<(Self, &'a [TokenTree])> {
        let binding = self.binding(name)?;
        let (_, value) = assignment(binding.tokens, binding.at)?;
        Some((binding, value))
    }

    /// Whether the variable is declared as in `let mut name` or `Ok(mut name)`.
    pub(super) fn is_declared_mut(self, name: &Ident) -> bool {
        self.binding(name).is_some_and(|binding| match &binding.tokens[binding.at] {
            TokenTree::Group(pattern) => matches!(&Vec::from_iter(pattern.stream())[..],
                [keyword, _] if is_word(Some(keyword), "mut")),
            _ => is_word(binding.before().last(), "mut"),
        })
    }

    /// Whether this is inside an async block or async closure without `move`. If `client` is a
    /// reference, `async { client.send().await }` borrows `*client`, and can outlive the variable.
    /// A check that borrowed the variable itself would make that an error.
    ///
    /// The closure in `ctx.transaction(async |tx| …).await` does not count, since it ends at once.
    pub(super) fn may_outlive_variables(self, context: Option<&Ident>) -> bool {
        self.outwards().any(|position| {
            let is_block = is_word(position.before().last(), "async");
            let is_closure = statement(position.before())
                .windows(2)
                .any(|pair| is_word(pair.first(), "async") && is_punct(pair.last(), '|'));
            let ends_at_once = || position.outer.is_some_and(|it| it.awaits_call_on(context));
            is_block || is_closure && !ends_at_once()
        })
    }

    /// Whether this is in the call or definition of a macro that may match or print its tokens.
    pub(super) fn is_in_unknown_macro(self) -> bool {
        const KNOWN: [&str; 4] = ["join", "select", "select_biased", "try_join"];
        self.outwards().any(|position| match position.before() {
            [.., TokenTree::Ident(name), bang] if is_punct(Some(bang), '!') => {
                // In `if !(…)`, the `!` is a negation.
                name != "if" && name != "while" && !KNOWN.iter().any(|known| name == known)
            }
            [.., keyword, _bang, _name] => is_word(Some(keyword), "macro_rules"),
            _ => false,
        })
    }

    /// Whether these are the parentheses in `receiver.method(…).await`.
    fn awaits_call_on(self, receiver: Option<&Ident>) -> bool {
        let [before @ .., _dot, _method] = self.before() else { return false };
        self.is_awaited() && variable(before).is_some_and(|name| Some(name) == receiver)
    }

    /// The nearest earlier pattern that may bind the name.
    fn binding(self, name: &Ident) -> Option<Self> {
        self.outwards().find_map(|position| {
            let at = (0..position.at).rfind(|at| binds(position.tokens, *at, name))?;
            Some(Self { at, ..position })
        })
    }

    /// This position, and those of the groups around it.
    pub(super) fn outwards(self) -> impl Iterator<Item = Self> {
        successors(Some(self), |position| position.outer.copied())
    }
}

/// The tokens after the last semicolon.
pub(super) fn statement(tokens: &[TokenTree]) -> &[TokenTree] {
    tokens.rsplit(|token| is_punct(Some(token), ';')).next().unwrap_or_default()
}
