//! Fills in the template of a lease name or work key. Different values never give the same name.

use std::fmt::{Display, Write as _};

use crate::base::model::lease::Untyped;

/// The lease of a job whose attribute names it by a template.
#[must_use]
pub fn template(pieces: &[Piece<'_>]) -> Untyped {
    let mut name = String::new();
    let mut wrong = None;
    for (place, piece) in pieces.iter().enumerate() {
        match piece {
            Piece::Text(text) => name.push_str(text),
            Piece::Value(placeholder, value) => {
                let before = name.len();
                let failed = write!(name, "{value}").is_err();
                let value = &name[before..];
                if failed {
                    wrong = Some(format!(
                        "the value of `{{{placeholder}}}` is empty or incomplete, because its \
                         `Display` implementation returned an error"
                    ));
                } else if value.is_empty() {
                    wrong = Some(format!("the value of `{{{placeholder}}}` is empty"));
                } else if let [Piece::Text(next), Piece::Value(..), ..] = &pieces[place + 1..]
                    && format!("{value}{next}").find(next) != Some(value.len())
                {
                    wrong = Some(format!(
                        "the value of `{{{placeholder}}}` contains or touches {next:?}, the \
                         separator after it, so other values could give the same name: use a \
                         separator that cannot overlap the value"
                    ));
                }
            }
        }
    }
    Untyped::of_template(name, wrong)
}

/// A piece of a template.
pub enum Piece<'a> {
    /// As it stands there.
    Text(&'static str),
    /// A parameter, by its name.
    Value(&'static str, &'a dyn Display),
}

#[cfg(test)]
mod tests {
    use proptest::{prelude::*, sample::select, test_runner::RngSeed};

    use super::*;
    use crate::base::model::lease::{Lease, LeaseName};

    const SEPARATORS: &[&str] = &[":", "::", ":é", ":é:", "é"];

    /// The name that `"{a}<separator>{b}"` gives.
    fn name(a: &str, separator: &'static str, b: &str) -> Option<LeaseName> {
        let pieces = [Piece::Value("a", &a), Piece::Text(separator), Piece::Value("b", &b)];
        template(&pieces).lease_name().ok()
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            rng_seed: RngSeed::Fixed(1),
            failure_persistence: None,
            ..ProptestConfig::with_cases(1000)
        })]

        #[test]
        fn different_values_never_share_a_name(
            text in "[:é]{5,12}",
            first in select(SEPARATORS),
            second in select(SEPARATORS),
        ) {
            // Every way to split the text at a separator, overlapping matches included.
            fn splits<'a>(text: &'a str, separator: &str) -> Vec<(&'a str, &'a str)> {
                let split = |(at, _)| Some((&text[..at], text[at..].strip_prefix(separator)?));
                text.char_indices().filter_map(split).collect()
            }
            let mut accepted = Vec::new();
            for (a, rest) in splits(&text, first) {
                for (b, c) in splits(rest, second) {
                    let [x, y, z] = [&a, &b, &c].map(|value| Piece::Value("value", value));
                    let lease = template(&[x, Piece::Text(first), y, Piece::Text(second), z]);
                    accepted.extend(lease.lease_name().map(|_| (a, b, c)));
                }
            }
            prop_assert!(accepted.len() <= 1, "{:?}", accepted);
        }

        #[test]
        fn values_are_inserted_unchanged_or_rejected(
            a in "[^:é]{0,4}|x{180,190}",
            separator in select(SEPARATORS),
            b in "(.|[:é {}]){0,4}",
        ) {
            let expected = LeaseName::new(format!("{a}{separator}{b}")).ok();
            let expected = expected.filter(|_| !a.is_empty() && !b.is_empty());
            prop_assert_eq!(name(&a, separator, &b), expected);
        }
    }
}
