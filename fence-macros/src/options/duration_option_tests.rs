//! The options of `#[fenced_job(…)]` that take a duration.

use std::time::Duration;

use fence_syntax::duration::{self, ShortClock};
use proptest::{prelude::*, test_runner::RngSeed};

use super::{JobOptions, Work};
use crate::diag::Errors;

const MINUTE: u64 = 60_000;
const HOUR: u64 = 60 * MINUTE;
const DAY: u64 = 24 * HOUR;

fn options(args: &str) -> Result<JobOptions, String> {
    let mut errors = Errors::default();
    let options =
        JobOptions::parse(format!("lease = \"a\", {args}").parse().unwrap(), false, &mut errors);
    if errors.is_empty() { Ok(options) } else { Err(errors.messages().join("\n")) }
}

fn error(args: &str) -> String {
    options(args).err().unwrap_or_else(|| panic!("accepted: {args}"))
}

/// The valid durations that a message quotes, in milliseconds.
fn hints(message: &str) -> Vec<u64> {
    let parse = |quoted| duration::parse(quoted, ShortClock::Ambiguous).ok();
    message
        .split(['"', '`'])
        .filter_map(parse)
        .map(|it| it.as_millis().try_into().unwrap())
        .collect()
}

#[test]
fn an_error_has_the_option_and_the_cause() {
    for key in ["every", "wait"] {
        for text in ["1M", "03:00", "1,5h", "30", "366d"] {
            let cause = duration::parse(text, ShortClock::Ambiguous).unwrap_err();
            assert_eq!(error(&format!("{key} = {text:?}")), format!("`{key}` {cause}"));
        }
    }
}

#[test]
fn an_offset_can_be_a_time_of_day() {
    for (text, expected) in [("03:00", 3 * HOUR), ("0:30", 30 * MINUTE), ("23:59:59", DAY - 1000)] {
        let work = options(&format!("every = \"1 day\", offset = {text:?}")).unwrap().work;
        let Some(Work::Every { offset: Some(offset), .. }) = work else { panic!("{text}") };
        assert_eq!(offset.literal, Some(Duration::from_millis(expected)));
    }
    assert!(error(r#"every = "1h", offset = "00:30""#).contains("ambiguous"));
    assert!(!error(r#"offset = "03:00""#).contains("ambiguous"));
}

#[test]
fn hints_for_unquoted_values_keep_the_meaning() {
    for value in ["300", "1M", "-5s"] {
        assert_eq!(hints(&error(&format!("wait = {value}"))), [0; 0], "{value}");
    }
    for value in ["90m", "1h30min", "1.5h"] {
        assert_eq!(hints(&error(&format!("every = {value}"))), [90 * MINUTE], "{value}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::with_cases(500)
    })]

    #[test]
    fn a_suggested_ttl_is_accepted(renew in prop_oneof![1..100_u64, 1..DAY]) {
        let renew = format!("renew = \"{renew}ms\"");
        for ttl in hints(&error(&renew)) {
            let both = format!("{renew}, ttl = \"{ttl}ms\"");
            prop_assert_eq!(options(&both).err(), None);
        }
    }
}
