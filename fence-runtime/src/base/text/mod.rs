//! Bounds and cleans text from users and servers before it reaches an error, a log or a row.

use std::{
    error::Error,
    fmt::{self, Write},
    iter::successors,
};

pub(crate) mod command;
mod passwords;
mod secrets;

pub(crate) use passwords::hide_passwords;

/// How many characters of an error are read. A secret is masked before the text is cut.
const LONGEST_ERROR: usize = 10_000;
/// A chain of sources can be a circle.
const MOST_SOURCES: usize = 100;
/// In bytes. A shorter repetition, as in `7: 7`, may be data.
const SHORTEST_CAUSE: usize = 10;
/// In parts between colons. Without a limit, the search for repetitions takes cubic time.
const LONGEST_CAUSE: usize = 32;

/// All lines of an error as one, without secrets, and with at most `most` characters.
pub(crate) fn error_line(error: impl fmt::Display, most: usize) -> String {
    error_chain(&error, &[], most)
}

/// As [`error_line`], followed by those of its [`sources`] that it does not display itself. A long
/// text loses its middle, because the root cause is at its end.
pub(crate) fn error_chain(error: &dyn fmt::Display, sources: &[String], most: usize) -> String {
    let mut text = bounded_line(format_args!("{error:#}"));
    for source in sources {
        if !text.contains(source) {
            text = format!("{text}: {source}");
        }
    }
    // The name that marks a secret can be in the error before it, so the whole chain is masked.
    let mut text = without_repeated_causes(&hide_credentials(&text));
    let end = most * 2 / 5;
    let starts = Vec::from_iter(text.char_indices().map(|(at, _)| at));
    if starts.len() > most {
        text.replace_range(starts[most - end - 1]..starts[starts.len() - end], "…");
    }
    text
}

/// The text of each error in the chain of `source()`. They still have their secrets.
pub(crate) fn sources(error: &dyn Error) -> Vec<String> {
    let chain = successors(error.source(), |&cause| cause.source());
    chain.take(MOST_SOURCES).map(|cause| bounded_line(format_args!("{cause}"))).collect()
}

fn bounded_line(text: fmt::Arguments<'_>) -> String {
    let text = excerpt(text, LONGEST_ERROR);
    let line = Vec::from_iter(text.split_whitespace()).join(" ");
    if text.chars().count() <= LONGEST_ERROR {
        return line;
    }
    // The part of a secret before the cut may no longer look like one.
    let line = hide_credentials(&line);
    excerpt(&line, line.chars().count() / 2)
}

/// For one line from a job. A text with commands or keys to copy takes [`hide_passwords`] alone.
pub(crate) fn hide_credentials(line: &str) -> String {
    secrets::hide_secrets(&hide_passwords(line))
}

/// Some errors, such as those of sqlx, display their source, and `anyhow` then appends it again.
fn without_repeated_causes(chain: &str) -> String {
    let mut parts = Vec::new();
    for part in chain.split(": ") {
        parts.push(part);
        let longest = LONGEST_CAUSE.min(parts.len() / 2);
        let repetition = (parts.len() - longest..parts.len()).find(|at| {
            let (earlier, cause) = parts.split_at(*at);
            earlier.ends_with(cause) && cause.concat().len() >= SHORTEST_CAUSE
        });
        parts.truncate(repetition.unwrap_or(parts.len()));
    }
    parts.join(": ")
}

/// The first line that is not blank, with at most `most` characters.
pub(crate) fn first_line(text: impl fmt::Display, most: usize) -> String {
    let mut line = Bounded { text: String::new(), left: most, is_first_line: true };
    let _ = write!(line, "{text:#}");
    line.text
}

/// The text on one line. `…` replaces everything after `most` characters.
pub(crate) fn excerpt(text: impl fmt::Display, most: usize) -> String {
    let mut line = Bounded { text: String::new(), left: most, is_first_line: false };
    if write!(line, "{text}").is_err() {
        line.text.push('…');
    }
    line.text
}

/// The text in quotes, escaped so that invisible characters show, and cut as in [`excerpt`].
pub(crate) fn quoted(text: &str, most: usize) -> String {
    match text.char_indices().nth(most) {
        Some((end, _)) => format!("{:?}…", &text[..end]),
        None => format!("{text:?}"),
    }
}

/// Fails when it is full, which also ends a `Display` that would never stop.
struct Bounded {
    text: String,
    left: usize,
    is_first_line: bool,
}

impl Write for Bounded {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        for c in text.chars() {
            if self.is_first_line && c == '\n' && !self.text.is_empty() {
                self.left = 0;
            }
            if self.left == 0 {
                return Err(fmt::Error);
            }
            let c = if controls_display(c) { ' ' } else { c };
            if c != ' ' || !self.is_first_line || !self.text.is_empty() {
                self.text.push(c);
                self.left -= 1;
            }
        }
        Ok(())
    }
}

/// Control characters, Unicode's line separators, and overrides of the writing direction.
fn controls_display(c: char) -> bool {
    c.is_control() || matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// The text with a capital first letter.
pub(crate) fn sentence(text: &str) -> String {
    let mut chars = text.chars();
    chars.next().into_iter().flat_map(char::to_uppercase).chain(chars).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cause_appears_once() {
        let cause = "1364 (HY000): Field 'reason' doesn't have a default value";
        let once = format!("could not ban: error returned from database: {cause}");
        assert_eq!(error_line(format!("{once}: {cause}: {cause}"), 500), once);
        for kept in ["", "tenant: 7: 7", "request failed: proxy: request failed"] {
            assert_eq!(error_line(kept, 500), kept);
        }
    }

    #[test]
    fn only_the_last_parts_are_searched_for_a_repetition() {
        for (parts, copies) in [(LONGEST_CAUSE, 1), (LONGEST_CAUSE + 1, 2)] {
            let cause = Vec::from_iter((0..parts).map(|n| n.to_string())).join(": ");
            assert_eq!(
                error_line(format!("{cause}: {cause}"), 500).matches(&cause).count(),
                copies
            );
        }
    }

    #[test]
    fn an_error_keeps_its_lines_and_loses_its_passwords() {
        for (error, stored) in [
            ("503: {\n  \"code\": 7\r\n}\n", "503: { \"code\": 7 }"),
            ("no postgres://u:secret@db/x: down", "no postgres://u:***@db/x: down"),
            ("a://u:s/e@c:ret@db b://:é@db", "a://u:***@db b://:***@db"),
            ("db?Password=secret&a=1 password='a b' c", "db?Password=***&a=1 password='***' c"),
            ("{\"a\":\"password=password=x\"}", "{\"a\":\"password=***\"}"),
            (r#"password="a b" "password=\"c\"""#, r#"password="***" "password=\"***\"""#),
            (r#"{"a":"password=","b":"a://u:1?c@db"}"#, r#"{"a":"password=","b":"a://u:***@db"}"#),
            ("https://db:443/@a https://db/a:b@c", "https://db:443/@a https://db/a:b@c"),
        ] {
            assert_eq!(error_line(error, 100), stored);
        }
        assert_eq!(error_line("a://u:secret@db/name", 15), "a://u:**…b/name");
    }

    #[test]
    fn a_long_error_keeps_its_cause() {
        let cause = "Connection refused".to_owned();
        let displayed = error_line(format!("{}: {cause}", "body ".repeat(200)), 100);
        let endless = fmt::from_fn(|f| {
            loop {
                f.write_str("body ")?;
            }
        });
        let long_source = [format!("{}{cause}", "reply ".repeat(500))];
        for line in [displayed, error_chain(&endless, &long_source, 100)] {
            assert_eq!(line.chars().count(), 100);
            assert!(line.starts_with("body body") && line.ends_with(&cause), "{line}");
        }
    }

    #[test]
    fn a_source_is_masked_together_with_its_error() {
        let secret = ["sk_live_9fA3kQ7z1".to_owned()];
        for error in ["invalid token", "invalid token: sk_live_9fA3kQ7z1"] {
            assert_eq!(error_chain(&error, &secret, 100), "invalid token: ***");
        }
    }

    #[test]
    fn a_cut_shows_no_part_of_a_secret() {
        let text = format!("{} postgres://u:secret@db", "a".repeat(LONGEST_ERROR - 18));
        assert!(error_line(text, 100).ends_with("aaa…"));
    }
}
