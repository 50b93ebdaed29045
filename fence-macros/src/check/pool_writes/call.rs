//! A method call in a body's tokens, and the shapes of its receiver and argument.

use proc_macro2::{Delimiter, Group, Ident, TokenTree};

use super::{
    orm_calls,
    position::Position,
    queries::{Effect, Scope},
    sources::Value,
};
use crate::check::body::{FINISHERS, is_punct};

/// `receiver.method(arguments)`.
pub(super) struct MethodCall<'a> {
    /// The tokens before the dot, which end in the receiver.
    pub(super) receiver: &'a [TokenTree],
    pub(super) method: String,
    pub(super) parentheses: &'a Group,
    /// The position of the parentheses.
    pub(super) position: Position<'a>,
    pub(super) scope: &'a Scope,
    /// The effect of the receiver, if that is a query of sqlx and this call runs it.
    pub(super) query: Option<Effect>,
}

impl<'a> MethodCall<'a> {
    /// The call whose parentheses are at `position`, if its method could write.
    pub(super) fn at(position: Position<'a>, scope: &'a Scope) -> Option<Self> {
        let [receiver @ .., dot, TokenTree::Ident(method), TokenTree::Group(parentheses)] =
            &position.tokens[..=position.at]
        else {
            return None;
        };
        if !is_punct(Some(dot), '.') || parentheses.delimiter() != Delimiter::Parenthesis {
            return None;
        }
        let method = method.to_string();
        let mut call = Self { receiver, method, parentheses, position, scope, query: None };
        if call.runs_sql() {
            call.query = scope.trailing_query(receiver);
            return Some(call);
        }
        (call.always_writes() || orm_calls::writes_through_argument(&call)).then_some(call)
    }

    /// Whether the method is `execute`, `fetch` or one of their variants.
    pub(super) fn runs_sql(&self) -> bool {
        FINISHERS.contains(&&*self.method)
    }

    /// Whether the call counts as a write through the receiver without any SQL that writes, as
    /// `begin` does. A read-only transaction does not count.
    pub(super) fn always_writes(&self) -> bool {
        match &*self.method {
            "begin" | "try_begin" => true,
            "begin_with" => {
                let statement = self.scope.value(&self.arguments());
                statement.is_none_or(|sql| sql.effect != Effect::Session)
            }
            _ => orm_calls::writes_through_receiver(self),
        }
    }

    /// Whether this call counts as a write if it runs SQL with that effect.
    pub(super) fn writes(&self, effect: Effect) -> bool {
        match effect {
            Effect::Write => self.runs_sql(),
            Effect::Unknown => self.method.starts_with("execute"),
            Effect::Read | Effect::Session => false,
        }
    }

    /// Whether the receiver is just that variable.
    pub(super) fn is_on(&self, name: Option<&Ident>) -> bool {
        variable(self.receiver).is_some_and(|variable| Some(variable) == name)
    }

    /// The receiver, without the tokens that precede it.
    pub(super) fn receiver_value(&self) -> Value<'a> {
        Value { tokens: chain(self.receiver), position: self.position }
    }

    /// The arguments, without a trailing comma.
    pub(super) fn arguments(&self) -> Vec<TokenTree> {
        let mut tokens = Vec::from_iter(self.parentheses.stream());
        tokens.pop_if(|last| is_punct(Some(last), ','));
        tokens
    }
}

/// The method chain that the tokens end in, such as `db::pool().acquire().await?`.
pub(super) fn chain(tokens: &[TokenTree]) -> &[TokenTree] {
    const KEYWORDS: [&str; 8] = ["break", "else", "if", "in", "match", "mut", "return", "while"];
    let is_part = |at: &usize| match &tokens[*at] {
        TokenTree::Ident(word) => !KEYWORDS.iter().any(|keyword| word == keyword),
        TokenTree::Literal(_) => true,
        // A block ends the statement before the chain, and an attribute precedes it.
        TokenTree::Group(group) => {
            group.delimiter() != Delimiter::Brace && !is_punct(tokens[..*at].last(), '#')
        }
        TokenTree::Punct(punct) if punct.as_char() == ':' => {
            is_punct(tokens[..*at].last(), ':') || is_punct(tokens.get(at + 1), ':')
        }
        TokenTree::Punct(punct) => matches!(punct.as_char(), '.' | '?'),
    };
    &tokens[tokens.len() - (0..tokens.len()).rev().take_while(is_part).count()..]
}

/// The index of `state`, if the tokens end in `state.pool`.
pub(super) fn place(tokens: &[TokenTree]) -> Option<usize> {
    // Not the end of a path, `db::POOL`.
    fields_start(tokens).filter(|at| !is_punct(tokens[..*at].last(), ':'))
}

/// As [`place`], but the first name may be the end of a path.
pub(super) fn fields_start(tokens: &[TokenTree]) -> Option<usize> {
    let length = tokens.iter().rev().enumerate().take_while(|(at, token)| match token {
        TokenTree::Ident(name) => at % 2 == 0 && name != "await",
        // A tuple's field.
        TokenTree::Literal(_) => at % 2 == 0,
        token => at % 2 == 1 && is_punct(Some(token), '.'),
    });
    let length = length.count();
    let at = tokens.len() - length;
    // Not a macro's `$pool`.
    let is_whole = !is_punct(tokens[..at].last(), '$');
    (length % 2 == 1 && is_whole && matches!(tokens[at], TokenTree::Ident(_))).then_some(at)
}

/// The variable, if the tokens end in one and not in a field.
pub(super) fn variable(tokens: &[TokenTree]) -> Option<&Ident> {
    match &tokens[place(tokens)?..] {
        [TokenTree::Ident(name)] => Some(name),
        _ => None,
    }
}

/// The expression without its leading `&` and `*`.
pub(super) fn without_references(tokens: &[TokenTree]) -> &[TokenTree] {
    let is_prefix = |token: &&TokenTree| is_punct(Some(token), '&') || is_punct(Some(token), '*');
    &tokens[tokens.iter().take_while(is_prefix).count()..]
}

/// `db`, `write_pool`, and so on.
pub(super) fn is_named_like_a_pool(name: &TokenTree) -> bool {
    let name = name.to_string();
    matches!(name.rsplit('_').next(), Some("db" | "database" | "conn" | "connection" | "pool"))
}

/// `POOL`: a constant or a static.
pub(super) fn is_upper_case(token: &TokenTree) -> bool {
    matches!(token, TokenTree::Ident(name) if !name.to_string().contains(char::is_lowercase))
}
