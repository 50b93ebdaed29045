//! Recognizes SQL text and sqlx queries in a body's tokens, also through local variables.

use proc_macro2::{Delimiter, Ident, TokenTree};
use syn::LitStr;

use super::{call::variable, position::Position};
use crate::check::body::{FINISHERS, binds, is_punct, is_word, makes_query};

pub(super) const WRITES: &[&str] = &["INSERT", "UPDATE", "DELETE", "MERGE", "REPLACE"];
const SCHEMA_CHANGES: &[&str] = &["TRUNCATE", "CREATE", "ALTER", "DROP"];
const READS: &[&str] = &["SELECT", "VALUES", "TABLE", "SHOW", "EXPLAIN", "WITH"];
const SESSION_COMMANDS: &[&str] = &["SET", "RESET", "DISCARD", "LISTEN", "UNLISTEN"];
/// A write has one of these after its verb, which tells it from a label such as "delete old rows".
const CLAUSES: &[&str] = &["INTO", "FROM", "SET", "TABLE", "VIEW"];
/// Functions and macros whose result starts with the text of their first argument.
const TEXT_WRAPPERS: &[&str] = &["AssertSqlSafe", "String", "concat", "format"];

/// What a statement does, as far as its literal text shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Effect {
    Read,
    /// Changes only the session, as `SET statement_timeout` and `BEGIN READ ONLY` do.
    Session,
    Unknown,
    Write,
}

/// The value of an expression: a query, or else text.
#[derive(Clone, Copy)]
pub(super) struct Sql {
    pub(super) is_query: bool,
    pub(super) effect: Effect,
}

/// The variables in scope that hold SQL.
#[derive(Clone, Default)]
pub(super) struct Scope {
    variables: Vec<(Ident, Sql)>,
    /// The assignment that takes effect at the next `;`.
    pending: Option<(Ident, Option<Sql>)>,
}

impl Scope {
    /// The scope at the start of a nested group.
    pub(super) fn nested(&self) -> Self {
        Self { variables: self.variables.clone(), pending: None }
    }

    /// Moves past the token at `at`. A variable that a pattern may shadow is dropped.
    pub(super) fn advance(&mut self, tokens: &[TokenTree], at: usize) {
        if is_punct(tokens.get(at), ';') {
            if let Some((name, sql)) = self.pending.take() {
                self.variables.retain(|(other, _)| *other != name);
                self.variables.extend(sql.map(|sql| (name, sql)));
            }
        } else if let Some((name, value)) = assignment(tokens, at) {
            self.pending = Some((name.clone(), self.value(value)));
        } else {
            self.variables.retain(|(name, _)| !binds(tokens, at, name));
        }
    }

    /// The effect of the query that the tokens end in.
    pub(super) fn trailing_query(&self, tokens: &[TokenTree]) -> Option<Effect> {
        let tokens = tokens.rsplit(|token| is_punct(Some(token), ';')).next()?;
        let starts = (0..tokens.len()).filter(|at| !is_punct(tokens[..*at].last(), '.'));
        let mut values = starts.filter_map(|at| self.value(&tokens[at..]));
        values.find(|sql| sql.is_query).map(|sql| sql.effect)
    }

    /// The value of an expression, which may have a trailing comma.
    pub(super) fn value(&self, tokens: &[TokenTree]) -> Option<Sql> {
        let (sql, rest) = self.operand(tokens)?;
        only_builds(rest).then_some(sql)
    }

    /// The value at the start of a method chain, and the rest of the chain.
    fn operand<'t>(&self, tokens: &'t [TokenTree]) -> Option<(Sql, &'t [TokenTree])> {
        let (first, rest) = tokens.split_first()?;
        let sql = match first {
            TokenTree::Punct(prefix) if matches!(prefix.as_char(), '&' | '*' | ':') => {
                return self.operand(rest);
            }
            TokenTree::Literal(_) => {
                let text = syn::parse2::<LitStr>(first.clone().into()).ok()?.value();
                Sql { is_query: false, effect: effect(&text) }
            }
            // A macro's `$sql`.
            TokenTree::Group(group) if group.delimiter() == Delimiter::None => {
                self.value(&Vec::from_iter(group.stream()))?
            }
            TokenTree::Ident(name) => match Call::parse(tokens) {
                Some(call) => return Some((self.result(&call)?, call.rest)),
                None => self.variables.iter().find(|(other, _)| other == name)?.1,
            },
            _ => return None,
        };
        Some((sql, rest))
    }

    fn result(&self, call: &Call<'_>) -> Option<Sql> {
        let function = call.path.last()?;
        let is_query = makes_query(function) || call.names(&["QueryBuilder"]);
        if !is_query && !call.names(TEXT_WRAPPERS) {
            return None;
        }
        // `query_as!` takes a type first, and `query_file!` takes a path instead of SQL.
        let mut arguments = call.arguments.split(|token| is_punct(Some(token), ','));
        let name = function.to_string();
        let text = arguments.nth(usize::from(call.is_macro && name.starts_with("query_as")));
        let text = text.filter(|_| !name.contains("file")).and_then(|text| self.value(text));
        let effect = match text.map_or(Effect::Unknown, |text| text.effect) {
            // A write can follow, as in `concat!("SET lock_timeout = 0; ", "DELETE …")`.
            Effect::Session if call.names(&["concat", "QueryBuilder"]) => Effect::Unknown,
            effect => effect,
        };
        Some(Sql { is_query, effect })
    }
}

/// `path::to::<Type>::function(arguments)` or `path!(arguments)`.
struct Call<'t> {
    path: Vec<&'t Ident>,
    is_macro: bool,
    arguments: Vec<TokenTree>,
    rest: &'t [TokenTree],
}

impl<'t> Call<'t> {
    fn parse(tokens: &'t [TokenTree]) -> Option<Self> {
        let (mut path, mut depth) = (Vec::new(), 0_usize);
        for (at, token) in tokens.iter().enumerate() {
            let after = |char| is_punct(tokens[..at].last(), char);
            match token {
                _ if is_punct(Some(token), '<') && (depth > 0 || after(':')) => depth += 1,
                _ if is_punct(Some(token), '>') => depth = depth.checked_sub(1)?,
                _ if depth > 0 => {}
                TokenTree::Ident(name) if at == 0 || after(':') => path.push(name),
                TokenTree::Punct(punct) if matches!(punct.as_char(), ':' | '!') => {}
                TokenTree::Group(group) => {
                    let (arguments, rest) = (Vec::from_iter(group.stream()), &tokens[at + 1..]);
                    return Some(Self { path, is_macro: after('!'), arguments, rest });
                }
                _ => return None,
            }
        }
        None
    }

    fn names(&self, names: &[&str]) -> bool {
        self.path.iter().any(|segment| names.iter().any(|name| segment == name))
    }
}

/// Whether the tokens are only calls such as `.bind(id)`, none of which runs the query.
fn only_builds(mut chain: &[TokenTree]) -> bool {
    while is_punct(chain.first(), '.') {
        match Call::parse(&chain[1..]) {
            Some(call) if !call.names(FINISHERS) => chain = call.rest,
            _ => return false,
        }
    }
    chain.is_empty() || chain.len() == 1 && is_punct(chain.first(), ',')
}

/// The name at `at` and its value, in `let name: Type = value;` or `name = value;`.
pub(super) fn assignment(tokens: &[TokenTree], at: usize) -> Option<(&Ident, &[TokenTree])> {
    let TokenTree::Ident(name) = &tokens[at] else { return None };
    let before = tokens[..at].last();
    let declares = ["let", "mut", "const"].iter().any(|keyword| is_word(before, keyword));
    let starts = matches!(before, None | Some(TokenTree::Group(_))) || is_punct(before, ';');
    if !declares && !starts {
        return None;
    }
    let rest = &tokens[at + 1..];
    let rest = &rest[..rest.iter().position(|token| is_punct(Some(token), ';'))?];
    let equals = rest.iter().position(|token| is_punct(Some(token), '='))?;
    let has_type = declares && is_punct(rest.first(), ':') && !is_punct(rest.get(1), ':');
    (equals == 0 || has_type).then(|| (name, &rest[equals + 1..]))
}

/// The effect of the method chain that the tokens end in, where [`Scope`] knows no query. SQL that
/// writes counts only in a macro, such as `own_query!(Row, "INSERT …")`: the argument of a function
/// may be a value, as in `find_tasks("delete old rows")`.
pub(super) fn literal_effect(tokens: &[TokenTree], position: Position<'_>) -> Effect {
    if let Some((position, value)) = variable(tokens).and_then(|name| position.assigned(name)) {
        return literal_effect(value, position);
    }
    let Some((last, before)) = tokens.split_last() else { return Effect::Unknown };
    let is_macro = is_punct(before.last(), '!');
    let has_more_tokens =
        matches!(last, TokenTree::Group(group) if group.stream().into_iter().nth(1).is_some());
    let effect = match &texts(last.clone(), position)[..] {
        [] => Effect::Unknown,
        [label, sql] if is_label(label) && effect(sql) == Effect::Read => Effect::Read,
        // This may be a label, as in `labelled!("reset counters", SQL)`.
        [first, ..] if effect(first) == Effect::Session && has_more_tokens => Effect::Unknown,
        [first, ..] => effect(first),
    };
    match before {
        _ if effect == Effect::Read || is_macro => effect,
        [receiver @ .., dot, TokenTree::Ident(_)] if is_punct(Some(dot), '.') => {
            literal_effect(receiver, position)
        }
        _ => Effect::Unknown,
    }
}

/// The string literals of several words in the token, also in the variables that it names.
fn texts(token: TokenTree, position: Position<'_>) -> Vec<String> {
    match token {
        TokenTree::Group(group) => {
            group.stream().into_iter().flat_map(|it| texts(it, position)).collect()
        }
        TokenTree::Ident(name) => match position.assigned(&name) {
            Some((position, [text @ TokenTree::Literal(_)])) => texts(text.clone(), position),
            _ => Vec::new(),
        },
        TokenTree::Literal(_) => {
            let text = syn::parse2::<LitStr>(token.into()).ok().map(|text| text.value());
            Vec::from_iter(text.filter(|text| text.contains(char::is_whitespace)))
        }
        TokenTree::Punct(_) => Vec::new(),
    }
}

/// Whether the text only names a query. `"INSERT INTO t "`, in contrast, starts a statement that a
/// SELECT in the next literal continues.
fn is_label(text: &str) -> bool {
    let text = text.to_ascii_uppercase();
    !text.contains(['(', ';']) && !text.split_whitespace().skip(1).any(|it| CLAUSES.contains(&it))
}

/// The strongest effect among the statements of the text.
pub(super) fn effect(sql: &str) -> Effect {
    let code = without_comments_and_quotes(sql).to_ascii_uppercase();
    let effects = code.split(';').filter_map(|statement| {
        let verb = first_word(statement)?;
        // In a WITH, each statement follows a parenthesis. REPLACE is also a function.
        let mut inner = statement.split(['(', ')']).filter(|part| part.trim().contains(' '));
        let writes = |part| first_word(part).is_some_and(|verb| WRITES.contains(&verb));
        Some(match verb {
            _ if writes(statement) || SCHEMA_CHANGES.contains(&verb) => Effect::Write,
            "WITH" if inner.any(writes) => Effect::Write,
            _ if READS.contains(&verb) => Effect::Read,
            _ if changes_only_the_session(statement) => Effect::Session,
            _ => Effect::Unknown,
        })
    });
    effects.max().unwrap_or(Effect::Unknown)
}

fn changes_only_the_session(statement: &str) -> bool {
    let words = Vec::from_iter(statement.split([' ', ',']).filter(|word| !word.is_empty()));
    match words[..] {
        // MariaDB's `SET STATEMENT … FOR DELETE …` runs another statement.
        ["SET", "STATEMENT", ..] | [] => false,
        ["BEGIN" | "START", ..] => words.windows(2).any(|pair| pair == ["READ", "ONLY"]),
        ["COMMIT" | "ROLLBACK"] => true,
        [verb, ..] => SESSION_COMMANDS.contains(&verb),
    }
}

fn first_word(code: &str) -> Option<&str> {
    code.trim_start_matches([' ', '(']).split([' ', '(']).next().filter(|word| !word.is_empty())
}

/// Replaces comments, quoted text and white space with spaces.
fn without_comments_and_quotes(mut sql: &str) -> String {
    const SKIPPED: [(&str, &str); 6] =
        [("--", "\n"), ("/*", "*/"), ("'", "'"), ("\"", "\""), ("`", "`"), ("$$", "$$")];
    let mut code = String::new();
    while let Some(first) = sql.chars().next() {
        if let Some((open, close)) = SKIPPED.iter().find(|(open, _)| sql.starts_with(open)) {
            sql = sql[open.len()..].split_once(close).map_or("", |(_, rest)| rest);
            code.push(' ');
        } else {
            sql = &sql[first.len_utf8()..];
            code.push(if first.is_whitespace() { ' ' } else { first });
        }
    }
    code
}

#[cfg(test)]
mod tests {
    use super::{Effect::*, effect};

    #[test]
    fn the_verb_decides_the_effect() {
        for (sql, expected) in [
            ("/* select */ -- ö\n delete\nfrom t", Write),
            ("SELECT 1; TRUNCATE t", Write),
            ("WITH a AS (SELECT 1) UPDATE t SET b = 1", Write),
            ("WITH a AS (SELECT max(replace(b, 'x', 'y')) FROM t FOR UPDATE) TABLE a", Read),
            ("(SELECT '; DELETE FROM t');", Read),
            ("set local statement_timeout = '5s'; SELECT 1; RESET ALL", Session),
            ("START TRANSACTION READ ONLY, ISOLATION LEVEL SERIALIZABLE", Session),
            ("BEGIN", Unknown),
            ("SET a = 1; DELETE FROM t", Write),
            ("SET STATEMENT max_statement_time = 1 FOR DELETE FROM t", Unknown),
            ("CALL close_books()", Unknown),
            ("", Unknown),
        ] {
            assert_eq!(effect(sql), expected, "{sql}");
        }
    }
}
