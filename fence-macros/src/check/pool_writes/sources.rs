//! Follows a value back through the body's variables, to see whether it comes from `unfenced` or
//! from the fenced pool.

use proc_macro2::{Delimiter, Ident, TokenTree};

use super::{call::chain, position::Position};
use crate::check::body::{FINISHERS, binds, is_punct, is_word, mentions};

/// An expression, and the position from which its variables are looked up.
#[derive(Clone, Copy)]
pub(super) struct Value<'a> {
    pub(super) tokens: &'a [TokenTree],
    pub(super) position: Position<'a>,
}

impl Value<'_> {
    /// Whether the expression has the name `unfenced`, or a variable that is made from such a one.
    pub(super) fn is_unfenced(self) -> bool {
        let mut pending =
            Vec::from_iter(names(self.tokens).into_iter().map(|it| (it, self.position)));
        let mut seen = Vec::new();
        while let Some((name, position)) = pending.pop() {
            if name == "unfenced" {
                return true;
            }
            let Some(source) = source(&name, position) else { continue };
            let binding = (name.clone(), source.tokens.as_ptr());
            if !seen.contains(&binding) {
                seen.push(binding);
                let names = names(&source.part_for(&name));
                pending.extend(names.into_iter().map(|it| (it, source.position)));
            }
        }
        false
    }

    /// The `y` for the name `b` in `let (a, b) = (x, y)`. Otherwise, the whole expression.
    fn part_for(self, name: &Ident) -> Vec<TokenTree> {
        let pattern = &self.position.tokens[self.position.at];
        if let [value] = self.tokens
            && let Some(patterns) = elements(pattern)
            && let Some(mut values) = elements(value).filter(|it| it.len() == patterns.len())
            && let Some(at) =
                patterns.into_iter().position(|it| mentions(it.into_iter().collect(), name))
        {
            return values.swap_remove(at);
        }
        self.tokens.to_vec()
    }

    /// Whether the expression starts at `ctx.fenced_pool()`, as a clone or a connection of it does.
    pub(super) fn is_from_fenced_pool(self, context: Option<&Ident>) -> bool {
        match operand(self.tokens) {
            [TokenTree::Ident(name), _dot, method, ..] if Some(name) == context => {
                is_word(Some(method), "fenced_pool") || is_word(Some(method), "fenced_pool_from")
            }
            tokens => match wrapped(tokens) {
                Some(inner) => Value { tokens: &inner, ..self }.is_from_fenced_pool(context),
                None => self.first_variable().is_some_and(|it| it.is_from_fenced_pool(context)),
            },
        }
    }

    /// Whether the expression starts at `self`, also through a variable.
    pub(super) fn is_from_self(self) -> bool {
        let tokens = operand(self.tokens);
        match wrapped(tokens) {
            Some(inner) => Value { tokens: &inner, ..self }.is_from_self(),
            None if is_word(tokens.first(), "self") => !is_punct(tokens.get(1), ':'),
            None => self.first_variable().is_some_and(Value::is_from_self),
        }
    }

    /// The value of the variable that the expression starts with, unless a block can replace it.
    fn first_variable(self) -> Option<Self> {
        let [TokenTree::Ident(name), rest @ ..] = operand(self.tokens) else { return None };
        if !rest.is_empty() && !is_punct(rest.first(), '.') && !is_punct(rest.first(), ',') {
            return None;
        }
        let value = source(name, self.position)?;
        let is_mut = is_word(value.position.before().last(), "mut");
        (!is_mut || !assigns(value.position.after(), name)).then_some(value)
    }
}

/// The elements of a tuple.
fn elements(tuple: &TokenTree) -> Option<Vec<Vec<TokenTree>>> {
    let TokenTree::Group(group) = tuple else { return None };
    let tokens = Vec::from_iter(group.stream());
    let elements = tokens.split(|token| is_punct(Some(token), ',')).filter(|it| !it.is_empty());
    (group.delimiter() == Delimiter::Parenthesis).then(|| elements.map(<[_]>::to_vec).collect())
}

/// The expression without a leading `&`, `&mut` or `*`.
fn operand(tokens: &[TokenTree]) -> &[TokenTree] {
    let is_prefix = |token: &&TokenTree| {
        is_punct(Some(token), '&') || is_punct(Some(token), '*') || is_word(Some(token), "mut")
    };
    &tokens[tokens.iter().take_while(is_prefix).count()..]
}

/// The `pool` in `(pool)`, `Arc::new(pool)` or `DatabaseConnection::from(pool)`.
fn wrapped(tokens: &[TokenTree]) -> Option<Vec<TokenTree>> {
    let is_path =
        |token: &&TokenTree| matches!(token, TokenTree::Ident(_)) || is_punct(Some(token), ':');
    let (path, rest) = tokens.split_at(tokens.iter().take_while(is_path).count());
    let TokenTree::Group(arguments) = rest.first()? else { return None };
    let wraps = path.last().map(ToString::to_string).is_none_or(|name| {
        ["new", "from", "clone"].contains(&&*name) || name.starts_with("from_sqlx")
    });
    let mut inner = Vec::from_iter(arguments.stream());
    inner.pop_if(|last| is_punct(Some(last), ','));
    let is_single = !inner.iter().any(|token| is_punct(Some(token), ','));
    (wraps && is_single && arguments.delimiter() != Delimiter::Brace).then_some(inner)
}

/// Whether the tokens have `name = …`, other than in a `let`.
fn assigns(tokens: &[TokenTree], name: &Ident) -> bool {
    tokens.iter().enumerate().any(|(at, token)| match token {
        TokenTree::Group(group) => assigns(&Vec::from_iter(group.stream()), name),
        TokenTree::Ident(other) => {
            let before = tokens[..at].last();
            let declares = is_word(before, "let") || is_word(before, "mut");
            other == name && !declares && is_equals(tokens, at + 1)
        }
        _ => false,
    })
}

/// The names that an expression's value can be made from: its variables, and any `unfenced`. The
/// result of a query is not made from its executor, and that of a method not from its arguments.
fn names(tokens: &[TokenTree]) -> Vec<Ident> {
    let mut found = Vec::new();
    for (at, token) in tokens.iter().enumerate() {
        match (token, &tokens[..at]) {
            (TokenTree::Ident(name), before) => {
                let is_member = is_punct(before.last(), '.');
                if name == "unfenced" || !is_member {
                    found.push(name.clone());
                }
            }
            (TokenTree::Group(group), [.., dot, TokenTree::Ident(method)])
                if is_punct(Some(dot), '.') && group.delimiter() == Delimiter::Parenthesis =>
            {
                let runs_query = FINISHERS.iter().any(|it| method == it);
                if !runs_query && mentions(group.stream(), "unfenced") {
                    found.push(Ident::new("unfenced", group.span()));
                }
            }
            (TokenTree::Group(group), _) => found.extend(names(&Vec::from_iter(group.stream()))),
            _ => {}
        }
    }
    found
}

/// The expression from which the variable in scope at `position` got its value.
fn source<'a>(name: &Ident, position: Position<'a>) -> Option<Value<'a>> {
    for user in position.outwards() {
        for at in (0..user.at).rev().filter(|at| binds(user.tokens, *at, name)) {
            if let Some(value) = bound_value(Position { at, ..user }, user.at) {
                return Some(value);
            }
        }
    }
    None
}

/// The value of the pattern at `pattern`, if the token at `user` is in that pattern's scope.
fn bound_value(pattern: Position<'_>, user: usize) -> Option<Value<'_>> {
    let tokens = pattern.tokens;
    let find = |from: usize, is_it: &dyn Fn(usize) -> bool| {
        (from..tokens.len()).find(|at| is_it(*at)).unwrap_or(tokens.len())
    };
    let is_arrow = |at: usize| is_punct(tokens.get(at), '=') && is_punct(tokens.get(at + 1), '>');
    let semicolon = find(pattern.at, &|at| is_punct(tokens.get(at), ';'));
    let is_bar = |at: usize| is_punct(tokens.get(at), '|');
    let sign = find(pattern.at, &|at| {
        is_equals(tokens, at) || is_word(tokens.get(at), "in") || is_arrow(at) || is_bar(at)
    });
    if sign >= semicolon {
        // A declaration without a value, or a function's parameter.
        return Some(Value { tokens: &[], position: pattern });
    }
    if is_bar(sign) || is_arrow(sign) {
        // A closure's parameter or a match arm gets its value from what precedes their group.
        let end = if is_bar(sign) { semicolon } else { find(sign + 1, &is_arrow) };
        let outer = pattern.outer.copied().filter(|_| user < end);
        let value = outer.map(|position| Value { tokens: chain(position.before()), position });
        return value.or((user < end).then_some(Value { tokens: &[], position: pattern }));
    }
    let is_block = |at: usize| match &tokens[at] {
        TokenTree::Group(group) => group.delimiter() == Delimiter::Brace,
        _ => false,
    };
    let keyword = pattern.before().iter().rposition(|token| is_word(Some(token), "let"));
    let is_condition = keyword.is_some_and(|at| {
        let before = tokens[..at].last();
        let is_this_let = !(at..pattern.at).any(|at| is_equals(tokens, at));
        is_this_let && (is_word(before, "if") || is_word(before, "while") || is_punct(before, '&'))
    });
    let arrow = find(sign, &is_arrow);
    let (end, is_in_scope) = if is_condition || is_word(tokens.get(sign), "in") {
        let block = find(sign, &is_block);
        (block, user == block)
    } else if arrow < semicolon {
        // A branch of `select!`.
        (arrow, arrow < user && user < find(arrow + 1, &is_arrow))
    } else {
        (semicolon, semicolon < user)
    };
    is_in_scope.then(|| Value { tokens: &tokens[sign + 1..end], position: pattern })
}

/// Whether the token at `at` is a `=` that is no part of `==` or `=>`.
fn is_equals(tokens: &[TokenTree], at: usize) -> bool {
    let next = tokens.get(at + 1);
    is_punct(tokens.get(at), '=')
        && !is_punct(next, '=')
        && !is_punct(next, '>')
        && !is_punct(tokens[..at].last(), '=')
}
