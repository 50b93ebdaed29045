//! Durations as users write them.

use std::time::Duration;

use proptest::{option, prelude::*, sample::select, test_runner::RngSeed};

use crate::duration::{DisplayDuration, ShortClock, parse};

const MINUTE: u64 = 60_000;
const HOUR: u64 = 60 * MINUTE;
const DAY: u64 = 24 * HOUR;

fn millis(text: &str) -> Result<u64, String> {
    Ok(parse(text, ShortClock::Ambiguous)?.as_millis().try_into().unwrap())
}

/// The valid durations that a message quotes.
fn hints(message: &str) -> Vec<u64> {
    message.split(['"', '`']).filter_map(|quoted| millis(quoted).ok()).collect()
}

#[test]
fn common_spellings_are_accepted() {
    for (expected, spellings) in [
        (0, &["0s", "PT0S", "00:00:00"][..]),
        (1_500, &["1.5s", "1_500ms", "PT1.5S", "1.5000000000000000000000000s"]),
        (30_000, &["PT30S", "pt30s", "30 s", " 30sec ", "30\u{a0}S", ".5m", "0:00:30"]),
        (90 * MINUTE, &["1h30min", "1.5h", "1H30M", "1 hour and 30 minutes", "1 hr, 30 mins"]),
        (DAY, &["1 day", "24H", "P1D", "24:00:00"]),
        (7 * DAY, &["1w", "1 Week", "P1W"]),
        (365 * DAY, &["365d", "8760h", "52w1d"]),
    ] {
        for text in spellings {
            assert_eq!(millis(text), Ok(expected), "{text}");
        }
    }
}

#[test]
fn invalid_and_ambiguous_input_is_explained() {
    for (cause, spellings) in [
        ("months or minutes", &["1M", "3 M", "1M15d", "1d1M", "5M30S"][..]),
        ("vary in length", &["1mo", "2 months", "monthly", "1y", "P1M", "p1m", "P1Y", "P1MT1M"]),
        ("`HH:MM` or `MM:SS`", &["03:00", "1:30"]),
        ("ambiguous comma", &["1,5h", "1,500s", "1h,5m"]),
        ("without a unit", &["30", "1h30", "1m 30", "PT30"]),
        ("not a duration", &["", " ", "s", "1 5s", "1s+", "1.s", "1.2.3s", "1/2h", "P", "٣s"]),
        ("not a duration", &["daily", "0 3 * * *", "1h-5m", "1h and"]),
        ("unknown unit", &["10µs", "3am", "1e3s"]),
        ("out of order", &["1s2m", "1s1s", "1m15d", "PT1S1H"]),
        ("last number", &["1.5h30m"]),
        ("milliseconds", &["0.5ms", "1.0001s"]),
        ("negative", &["-1s", "-PT1S", "-03:00"]),
        ("365 days", &["8761h", "365d1ms", "99999999999999999999s"]),
        ("ISO 8601", &["PT", "P1DT", "P1H", "PT1D"]),
        ("not a valid time", &["1:60:00", "1:5:00", ":30", "1:00:00:00", "3:00 PM", "+02:00"]),
    ] {
        for text in spellings {
            let message = millis(text).expect_err(text);
            assert!(message.contains(cause) && hints(&message).is_empty(), "{text}: {message}");
        }
    }
}

/// An optional term such as `12 Hours `, and its milliseconds.
fn term(names: &'static str, unit: u64) -> impl Strategy<Value = (String, u64)> {
    option::of((0..40_u64, " ?", names, " ?")).prop_map(move |term| {
        term.map(|(n, gap, name, end)| (format!("{n}{gap}{name}{end}"), n * unit))
            .unwrap_or_default()
    })
}

proptest! {
    #![proptest_config(ProptestConfig {
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::with_cases(500)
    })]

    #[test]
    fn compact_spellings_keep_their_meaning(
        numbers in prop::array::uniform5(option::of(0..300_u64)),
        width in 0..25_usize,
    ) {
        let units = [("d", DAY), ("h", HOUR), ("m", MINUTE), ("s", 1000), ("ms", 1)];
        let (mut text, mut expected) = (String::new(), 0);
        for (number, (name, unit)) in numbers.into_iter().zip(units) {
            if let Some(number) = number {
                text += &format!("{number:0width$}{name}");
                expected += number * unit;
            }
        }
        prop_assume!(!text.is_empty());
        prop_assert_eq!(millis(&text), Ok(expected));
    }

    #[test]
    fn named_units_add_up(terms in [
        term("[wW](eeks?)?", 7 * DAY),
        term("[dD](ays?)?", DAY),
        term("[hH](rs?|ours?)?", HOUR),
        term("m|[mM]in(ute)?s?", MINUTE),
        term("[sS](ec(ond)?s?)?", 1000),
        term("ms|MS|millis(econds?)?", 1),
    ]) {
        let text: String = terms.iter().map(|(text, _)| text.as_str()).collect();
        prop_assume!(!text.is_empty());
        prop_assert_eq!(millis(&text), Ok(terms.iter().map(|(_, millis)| millis).sum()));
    }

    #[test]
    fn iso_and_clock_forms_agree(d in 0..365_u64, h in 0..24_u64, m in 0..60_u64, s in 0..60_u64) {
        let expected = d * DAY + h * HOUR + m * MINUTE + s * 1000;
        for text in [format!("P{d}DT{h}H{m}M{s}S"), format!("{}:{m:02}:{s:02}", d * 24 + h)] {
            prop_assert_eq!(millis(&text), Ok(expected));
        }
    }

    #[test]
    fn decimals_are_exact_or_rejected(
        n in 0..1_000_000_u64,
        (name, unit) in select(&[("d", DAY), ("m", MINUTE), ("s", 1000), ("ms", 1)]),
    ) {
        let text = format!("{}.{:04}{name}", n / 10_000, n % 10_000);
        let expected = (n * unit).is_multiple_of(10_000).then_some(n * unit / 10_000);
        prop_assert_eq!(millis(&text).ok(), expected);
    }

    #[test]
    fn displayed_durations_parse_back(n in 0..=365 * DAY) {
        prop_assert_eq!(millis(&DisplayDuration(Duration::from_millis(n)).to_string()), Ok(n));
    }

    #[test]
    fn no_input_panics_or_gets_a_guessed_hint(
        text in "(PT?)?([0-9]{1,2}|[0-9]{20}|[.,:_ -]|[wdhmsMHT]|min|mo|.){0,7}",
    ) {
        match millis(&text) {
            Ok(millis) => prop_assert!(millis <= 365 * DAY),
            Err(message) => prop_assert!(hints(&message).is_empty(), "{}", message),
        }
    }
}
