//! Splits SQL into words, quoted text and punctuation, as far as each dialect needs it.

use super::Syntax::{self, MySql, Postgres, Sqlite};

#[derive(Clone, Copy)]
pub(super) struct Token<'s> {
    /// With its quotes, if it has any.
    pub(super) text: &'s str,
    /// Its byte offset in the statement.
    pub(super) start: usize,
    /// How many parentheses enclose it.
    pub(super) depth: usize,
}

impl Token<'_> {
    pub(super) fn is(&self, text: &str) -> bool {
        self.text.eq_ignore_ascii_case(text)
    }

    pub(super) fn is_word(&self) -> bool {
        self.text.starts_with(starts_word) && !self.text.contains('\'')
    }
}

/// Skips white space and comments.
pub(super) fn tokens(sql: &str, syntax: Syntax) -> impl Iterator<Item = Token<'_>> {
    let (mut at, mut depth) = (0, 0_usize);
    std::iter::from_fn(move || {
        while let Some(length) = ignored(&sql[at..], syntax) {
            at += length;
        }
        let start = at;
        at += token(&sql[at..], syntax)?;
        let text = &sql[start..at];
        depth = depth.saturating_sub(usize::from(text == ")"));
        let token = Token { text, start, depth };
        depth += usize::from(text == "(");
        Some(token)
    })
}

/// Every dialect allows any non-ASCII character in a name.
fn starts_word(c: char) -> bool {
    c.is_ascii_alphabetic() || c == '_' || !c.is_ascii()
}

fn continues_word(c: char) -> bool {
    starts_word(c) || c.is_ascii_digit() || c == '$'
}

/// Length of the white space or comment that the text starts with.
fn ignored(text: &str, syntax: Syntax) -> Option<usize> {
    let line = || text.find(|c| c == '\n' || c == '\r' && syntax == Postgres).unwrap_or(text.len());
    match (text.as_bytes(), syntax) {
        // `2--1` is a subtraction.
        ([b'-', b'-', b'!'..=b'~' | 0x80.., ..], MySql) => None,
        ([b'-', b'-', ..], _) | ([b'#', ..], MySql) => Some(line()),
        // The content of these comments runs.
        ([b'/', b'*', b'!', ..] | [b'/', b'*', b'M', b'!', ..], MySql) => Some(3),
        ([b'/', b'*', ..], _) => Some(comment(text, syntax == Postgres)),
        _ => text
            .chars()
            .next()
            .filter(|c| c.is_whitespace() || *c == '\u{feff}')
            .map(char::len_utf8),
    }
}

/// Length of the token that the text starts with.
fn token(text: &str, syntax: Syntax) -> Option<usize> {
    let first = text.chars().next()?;
    Some(match (first, syntax) {
        ('e' | 'E', Postgres) if text[1..].starts_with('\'') => 1 + quoted(&text[1..], true),
        ('\'' | '"', _) => quoted(text, syntax == MySql),
        ('`', MySql | Sqlite) => quoted(text, false),
        ('[', Sqlite) => text.find(']').map_or(text.len(), |end| end + 1),
        ('$', Postgres) => dollar_quoted(text).unwrap_or(1),
        _ if starts_word(first) => text.find(|c| !continues_word(c)).unwrap_or(text.len()),
        _ => 1,
    })
}

/// Length of a comment.
fn comment(text: &str, nests: bool) -> usize {
    let (mut depth, mut at) = (0, 0);
    while at < text.len() {
        if text[at..].starts_with("/*") && (nests || depth == 0) {
            (depth, at) = (depth + 1, at + 2);
        } else if text[at..].starts_with("*/") {
            (depth, at) = (depth - 1, at + 2);
            if depth == 0 {
                return at;
            }
        } else {
            at += text[at..].chars().next().map_or(1, char::len_utf8);
        }
    }
    text.len()
}

/// Length of a string or quoted name. `escapes`: a backslash hides the next character.
fn quoted(text: &str, escapes: bool) -> usize {
    let (bytes, mut at) = (text.as_bytes(), 1);
    while let Some(byte) = bytes.get(at) {
        let is_quote = *byte == bytes[0];
        if is_quote && bytes.get(at + 1) != Some(byte) {
            return at + 1;
        }
        at += if is_quote || escapes && *byte == b'\\' { 2 } else { 1 };
    }
    text.len()
}

/// Length of a `$tag$ … $tag$` string; `None` for a parameter such as `$1`.
fn dollar_quoted(text: &str) -> Option<usize> {
    let tag = &text[..=text[1..].find('$')? + 1];
    if tag[1..].starts_with(|c: char| c.is_ascii_digit()) || !tag.chars().all(continues_word) {
        return None;
    }
    Some(text[tag.len()..].find(tag).map_or(text.len(), |end| end + 2 * tag.len()))
}
