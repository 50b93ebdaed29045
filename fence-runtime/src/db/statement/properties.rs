//! Property tests of the statement classifier. `PROPTEST_RNG_SEED` selects other inputs.

use proptest::{collection::vec, prelude::*, sample::select, test_runner::RngSeed};

use super::{READS, Syntax, WRITES, upsert::Upsert, why_not_a_write};

/// Pieces that open, close or escape something in at least one dialect.
#[rustfmt::skip]
const PIECES: &[&str] = &[
    "'", "'", "\"", "`", "\\", ";", ";", "(", ")", "[", "]", ",", ".", "=", "#", "--", "/*", "*/",
    "/*!", "$", "$$", "E'", " ", "\n", "\r", "\0", "a", "é", "€", " SELECT ", " UPDATE ", "WITH ",
];

fn config() -> ProptestConfig {
    let mut config =
        ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(1000) };
    if config.rng_seed == RngSeed::Random {
        config.rng_seed = RngSeed::Fixed(1);
    }
    config
}

fn syntax() -> impl Strategy<Value = Syntax> {
    select(&[Syntax::Postgres, Syntax::MySql, Syntax::Sqlite][..])
}

fn noise() -> impl Strategy<Value = String> {
    vec(select(PIECES), 0..10).prop_map(|pieces| pieces.concat())
}

/// Expressions of this dialect that contain the text in a string, a name or a comment.
fn hiding(text: &str, syntax: Syntax) -> Vec<String> {
    let quoted = |text: &str, q: &str| format!("{q}{}{q}", text.replace(q, &q.repeat(2)));
    let (escaped, line) = (text.replace('\\', r"\\"), text.replace(['\n', '\r'], " "));
    let block = text.replace('*', "");
    let mut all = match syntax {
        Syntax::Postgres => vec![
            quoted(text, "'"),
            quoted(text, "\""),
            format!("E'a''{}'", escaped.replace('\'', r"\'")),
            format!("$t€${text}$t€$"),
            format!("1 /* /* */ {block} */"),
            format!("1 --{line}\r"),
        ],
        Syntax::MySql => vec![
            quoted(&escaped, "'"),
            format!("\"{}\"", escaped.replace('"', "\\\"")),
            quoted(text, "`"),
            format!("1--1 #{line}\n"),
        ],
        Syntax::Sqlite => {
            vec![quoted(text, "'"), quoted(text, "`"), format!("[{}]", text.replace(']', ""))]
        }
    };
    all.extend([format!("1 -- {line}\n"), format!("1 /* {block} */"), "a€$b$".into()]);
    all
}

proptest! {
    #![proptest_config(config())]

    #[test]
    fn nothing_panics(a in noise(), b in noise(), any in ".{0,8}", syntax in syntax()) {
        for sql in [format!("{a}{any}{b}"), format!("INSERT {a} ON DUPLICATE KEY UPDATE {b}")] {
            Upsert::of(&sql, syntax);
            let why = why_not_a_write(&sql, syntax).unwrap_or_default();
            prop_assert!(!why.contains(char::is_control));
        }
    }

    #[test]
    fn quoted_text_neither_hides_nor_adds_a_statement(text in noise(), syntax in syntax()) {
        for value in hiding(&text, syntax) {
            let one = format!("UPDATE t SET a = {value};");
            prop_assert_eq!(why_not_a_write(&one, syntax), None, "{}", one);
            prop_assert!(why_not_a_write(&one.repeat(2), syntax).is_some(), "{}", one);
        }
    }

    #[test]
    fn only_the_main_verb_counts(
        verb in select([&WRITES[..], &READS[..]].concat()),
        name in select(&["update", "values", "cycle", "\"delete\"", "a€merge"][..]),
        text in noise(),
        syntax in syntax(),
    ) {
        for value in hiding(&text, syntax) {
            let query = format!("{name} AS (SELECT {value})");
            let cycle = format!("RECURSIVE {query} CYCLE {name} SET {name} USING {name}");
            for with in [format!("{query}, {query}"), cycle] {
                let sql = format!("WITH {with} {verb} x");
                let is_write = why_not_a_write(&sql, syntax).is_none();
                prop_assert_eq!(is_write, WRITES.contains(&verb), "{}", sql);
            }
        }
    }
}
