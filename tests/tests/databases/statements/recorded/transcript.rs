//! The text of a file in `expected/`. It has a heading for each step, and a line for each
//! statement:
//!
//! ```text
//! ## a first run
//! 2> 5f0c1a: BEGIN                         connection 2 sends a message with two statements
//!    9be3d7: EXECUTE fence_take('a', '7')
//! 2> 5f0c1a BEGIN                          a known statement has only its hash and its name,
//!    9be3d7 fence_take 2='8'               and the values that differ from its previous line
//! ```
//!
//! `<r1>` is the first random value of the step, `<~30s>` a backoff with its jitter, and `<id>` an
//! ID that the server has chosen. Line breaks are written as `\n`.
//!
//! A long statement has only its start and a hash. To see how one has changed, record both commits
//! with `FENCE_TEST_RECORD=whole`, and compare those files.

use std::collections::HashMap;

use super::{
    masks::{Masks, digits},
    tap::Message,
};

const LONGEST_STATEMENT: usize = 1000;
const SHORTENED_LENGTH: usize = 160;

#[derive(Default)]
pub struct Transcript {
    text: String,
    last_step: String,
    /// In the order of their first statements.
    connections: Vec<u64>,
    /// The latest values of each statement, by its text without them.
    known: HashMap<String, Vec<String>>,
}

impl Transcript {
    pub fn text(&self) -> &str {
        self.text.trim_start()
    }

    pub fn last_step(&self) -> &str {
        &self.last_step
    }

    /// The steps that follow have another database.
    pub fn begin_part(&mut self, title: &str) {
        self.text += &format!("\n# {title}\n");
        self.connections.clear();
    }

    pub fn add(&mut self, step: &str, messages: &[Message]) {
        self.text += &format!("\n## {step}\n");
        step.clone_into(&mut self.last_step);
        let mut masks = Masks::default();
        for Message { connection, sql } in messages {
            if !self.connections.contains(connection) {
                self.connections.push(*connection);
            }
            let number = self.connections.iter().take_while(|it| *it != connection).count() + 1;
            let mut margin = format!("{number}>");
            for statement in split(&masks.apply(sql)) {
                let line = self.line(&statement.replace('\n', "\\n"));
                self.text += &format!("{margin} {line}\n");
                margin = "  ".to_owned();
            }
        }
    }

    fn line(&mut self, statement: &str) -> String {
        let (shape, values) = without_values(statement);
        let hash = hash(&shape);
        let Some(previous) = self.known.insert(shape.clone(), values.clone()) else {
            return format!("{hash}: {}", shortened(statement));
        };
        let mut line = format!("{hash} {}", name(&shape));
        for (index, value) in values.iter().enumerate() {
            if *value != previous[index] {
                line += &format!(" {}={value}", index + 1);
            }
        }
        line
    }
}

/// Replaces each message of several lines by its hash, so that no file repeats the migrations.
pub fn abbreviate(messages: &mut [Message]) {
    for Message { sql, .. } in messages.iter_mut().filter(|it| it.sql.trim().contains('\n')) {
        *sql = format!("script '{}'", hash(&Masks::default().apply(sql)));
    }
}

/// The reports have statements of many kilobytes.
fn shortened(statement: &str) -> String {
    let keeps_all = std::env::var_os("FENCE_TEST_RECORD").is_some_and(|it| it == "whole");
    if keeps_all || statement.len() <= LONGEST_STATEMENT {
        return statement.to_owned();
    }
    let start = &statement[..statement.floor_char_boundary(SHORTENED_LENGTH)];
    format!("{start}… ({} bytes, hash {})", statement.len(), hash(statement))
}

/// Splits a message at each `; ` outside quotes.
fn split(message: &str) -> Vec<&str> {
    let mut statements = Vec::new();
    let mut start = 0;
    for (at, separator) in message.match_indices("; ") {
        if message[start..at].matches('\'').count().is_multiple_of(2) {
            statements.push(&message[start..at]);
            start = at + separator.len();
        }
    }
    statements.push(&message[start..]);
    statements
}

/// Separates the strings, numbers, NULLs and masks from the rest of a statement.
fn without_values(statement: &str) -> (String, Vec<String>) {
    let mut shape = String::new();
    let mut values = Vec::new();
    let mut rest = statement;
    while let Some(next) = rest.chars().next() {
        let is_in_word = shape.ends_with(|c: char| c.is_ascii_alphanumeric() || c == '_');
        if !is_in_word && let Some(length) = value_length(rest) {
            shape.push('\0');
            values.push(rest[..length].to_owned());
            rest = &rest[length..];
        } else {
            shape.push(next);
            rest = &rest[next.len_utf8()..];
        }
    }
    (shape, values)
}

fn value_length(text: &str) -> Option<usize> {
    for (start, end) in [("'", '\''), ("E'", '\''), ("HEX'", '\''), ("<r", '>'), ("<~", '>')] {
        if let Some(rest) = text.strip_prefix(start) {
            return Some(start.len() + rest.find(end)? + 1);
        }
    }
    let digits = digits(text).len();
    if text.starts_with("NULL") { Some(4) } else { (digits > 0).then_some(digits) }
}

/// The name that fence has given a statement, or else its first word.
fn name(shape: &str) -> &str {
    let words = shape.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    let mut words = words.filter(|word| !word.is_empty());
    match words.next().unwrap_or_default() {
        "EXECUTE" => words.next().unwrap_or_default(),
        first => first,
    }
}

/// 24 bits of FNV-1a. The standard library's hash may change with a release of Rust.
fn hash(text: &str) -> String {
    let add = |hash: u32, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193);
    let hash = text.bytes().fold(0x811c_9dc5, add);
    format!("{:06x}", (hash >> 24) ^ (hash & 0xff_ffff))
}
