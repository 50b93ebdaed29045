//! Writes results and messages, without passwords or control characters.

use std::io::{self, Write};

use comfy_table::{Table, presets::NOTHING};
use serde_json::Value;

use crate::{
    exit::{Exit, Result},
    passwords::hide_passwords,
};

/// How many characters a long detail keeps of its start, and of its end.
const DETAIL_START: usize = 80;
const DETAIL_END: usize = 200;

/// The result of a command in both formats.
pub(crate) struct Report {
    pub(crate) lines: Vec<String>,
    pub(crate) json: Value,
    pub(crate) exit: Exit,
}

impl Report {
    pub(crate) fn new(lines: impl Into<Vec<String>>, json: Value) -> Self {
        Self { lines: lines.into(), json, exit: Exit::Success }
    }

    pub(crate) fn exit_if(self, condition: bool, exit: Exit) -> Self {
        Self { exit: if condition { exit } else { self.exit }, ..self }
    }

    pub(crate) fn print(self, as_json: bool) -> Result<Exit> {
        let lines = if as_json { vec![self.json.to_string()] } else { self.lines };
        let text: String = lines.iter().map(|line| clean(line) + "\n").collect();
        print(text.as_bytes()).map(|()| self.exit)
    }
}

/// Cuts a text for the last column of a table. It keeps the end, where an error has its cause.
pub(crate) fn shorten(mut text: String) -> String {
    let mut rest = text.char_indices().map(|(at, _)| at);
    if let Some((from, to)) = rest.nth(DETAIL_START).zip(rest.nth_back(DETAIL_END - 1)) {
        text.replace_range(from..to, "…");
    }
    text
}

/// A reader that has seen enough, such as `head`, does not change the exit code.
pub(crate) fn print(bytes: &[u8]) -> Result<()> {
    let mut stdout = io::stdout().lock();
    match stdout.write_all(bytes).and_then(|()| stdout.flush()) {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => {
            Err(Exit::Failed.because(format!("could not write the output: {error}")))
        }
        _ => Ok(()),
    }
}

/// Writes a line to standard error. A message may quote a URL that was given in the wrong place.
pub(crate) fn log(message: &str) {
    let mut message = message.to_owned();
    for argument in std::env::args_os() {
        let argument = argument.to_string_lossy();
        let value = argument.strip_prefix("--").and_then(|option| option.split_once('='));
        let value = value.map_or(&*argument, |(_, value)| value);
        if value.contains("://") && value.contains('@') || value.contains("password=") {
            message = message.replace(&format!("{value:?}"), "<URL>").replace(value, "<URL>");
        }
    }
    let _ = writeln!(io::stderr(), "{}", clean(&message));
}

/// Aligns the rows. The last column is not padded, so it suits long text.
pub(crate) fn table<const N: usize>(rows: impl IntoIterator<Item = [String; N]>) -> Vec<String> {
    let mut table = Table::new();
    table.load_style(NOTHING).add_rows(rows.into_iter().map(|row| row.map(|cell| clean(&cell))));
    for column in table.column_iter_mut() {
        column.set_padding((0, 2));
    }
    table.lines().map(|line| line.trim_end().to_owned()).collect()
}

pub(crate) fn count(number: usize, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}

pub(crate) fn units(number: u64) -> String {
    count(number as usize, "unit") + " of work"
}

/// The escapes are JSON's, so a line of JSON keeps its meaning.
fn clean(line: &str) -> String {
    let mut cleaned = String::with_capacity(line.len());
    for c in hide_passwords(line).chars() {
        if c.is_control() || matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}') {
            cleaned += &format!("\\u{:04x}", u32::from(c));
        } else {
            cleaned.push(c);
        }
    }
    cleaned
}
