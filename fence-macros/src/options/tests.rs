//! The message of each mistake in the options.

use super::*;

fn mistakes(args: &str) -> Vec<String> {
    let mut errors = Errors::default();
    JobOptions::parse(args.parse().unwrap(), false, &mut errors);
    errors.messages()
}

#[test]
fn good_options() {
    for args in [
        r#"lease = "a""#,
        r#"lease = "a","#,
        r##"lease = r#"a"b"#, ttl = "100ms", wait = "0s""##,
        r#"crate = "crate::f", on_lost = "signal", renew = "8h", ttl = "24h", lease = "a:b""#,
        "lease = \"a\", once = \"{month}\"",
        "lease = \"a\", every = \"7d\", offset = \"1d3h\"",
        "lease = Reconciliation",
        "lease = Tenant(*tenant_id), ttl = \"1m\"",
        "lease = Tenant { id: *id, region: region.clone() }",
        "lease = self::leases::Billing",
        "lease = Tenant(id.and_then(|id| Some(id.parse().ok()?)))",
    ] {
        assert_eq!(mistakes(args), [""; 0], "{args}");
    }
}

#[test]
fn every_mistake_has_its_own_words() {
    for (args, message) in [
        ("", "missing option `lease`: add `lease = \"group:name\"`"),
        ("leese = \"a\"", "unknown option `leese`; did you mean `lease`?"),
        (
            "lease = \"a\", frequency = \"1s\"",
            "unknown option `frequency`; expected `lease`, `ttl`, `renew`, `wait`, \
             `max_runtime`, `progress_timeout`, `on_lost`, `once`, `every`, `offset`, `cron`, \
             `tz`, `delay`, `catch_up`, `required`, `starts`, `start_within`, `enabled`, `name`, \
             `renamed_from`, `backoff`, `max_attempts`, `generation`, `fenced_pool` or `crate`",
        ),
        ("lease = \"a\", lease = \"b\"", "duplicate option `lease`: remove one"),
        ("lease", "`lease` needs a value: write `lease = \"…\"`"),
        ("lease = ", "`lease` needs a value: write `lease = \"…\"`"),
        ("lease(\"a\")", "`lease` needs a value: write `lease = \"…\"`"),
        ("\"a\", lease = \"a\"", "expected an option, such as `lease = \"a\"`"),
        ("\"a:b\"", "expected an option, such as `lease = \"a:b\"`"),
        ("5", "expected an option, such as `lease = \"…\"`"),
        ("lease = \"a\" ttl = \"30s\"", "expected `,` before this"),
        (
            "lease = 5",
            "`lease` must be a name such as \"group:name\", or a value of the lease's type",
        ),
        ("lease = Self", "`lease` cannot use `Self` outside a method: write the type's name"),
        ("lease = self.lease", "`lease` cannot use `self` outside a method: use a parameter"),
        (
            "lease = stringify!(a)",
            "`lease` must be a string literal, such as \"group:name\" or \
             \"tenant:{tenant_id}\"",
        ),
        ("lease = \"\"", "lease name is empty: a lease needs a name such as \"group:job\""),
        ("lease = \"a\", ttl = 45s", "`ttl` must be a string: write `ttl = \"45s\"`"),
        (
            "lease = \"a\", ttl = \"30\"",
            "`ttl` has a number without a unit: add `ms`, `s`, `min`, `h`, `d` or `w`",
        ),
        ("lease = \"a\", ttl = \"0s\"", "`ttl` (0s) must be between 100ms and 24h"),
        ("lease = \"a\", ttl = \"25h\"", "`ttl` (25h) must be between 100ms and 24h"),
        ("lease = \"a\", renew = \"0s\"", "`renew` must be greater than zero"),
        (
            "lease = \"a\", ttl = \"30s\", renew = \"20s\"",
            "`renew` (20s) must be at most a third of `ttl` (30s)",
        ),
        (
            "lease = \"a\", ttl = \"100ms\", renew = \"34ms\"",
            "`renew` (34ms) must be at most a third of `ttl` (100ms)",
        ),
        ("lease = \"a\", renew = \"10s\"", "`renew` requires `ttl`: add `ttl = \"30s\"`"),
        (
            "lease = \"a\", ttl = \"30\", renew = \"10s\"",
            "`ttl` has a number without a unit: add `ms`, `s`, `min`, `h`, `d` or `w`",
        ),
        ("lease = \"a\", once = month", "`once` must be a string literal, such as \"{month}\""),
        (
            "lease = \"a\", once = \"\"",
            "`once` is empty: name the unit of work, such as \"{month}\"",
        ),
        (
            "lease = \"a\", once = \"{a}{b}\"",
            "work key has adjacent placeholders, so different values could give the same \
             name: add a separator, as in `{a}:{b}`",
        ),
        (
            "lease = \"a\", once = \"a\", every = \"1d\"",
            "`once` and `every` cannot be combined: remove one",
        ),
        ("lease = \"a\", every = \"0s\"", "`every` must be at least a second"),
        ("lease = \"a\", every = \"500ms\"", "`every` (500ms) must be whole seconds"),
        (
            "lease = \"a\", every = \"1d\", offset = \"24h\"",
            "`offset` (24h) must be shorter than `every` (24h)",
        ),
        ("lease = \"a\", offset = \"1h\"", "`offset` requires `every`: add it, or remove `offset`"),
        ("lease = \"a\", max_runtime = \"0ms\"", "`max_runtime` must be greater than zero"),
        (
            "lease = \"a\", progress_timeout = \"0s\"",
            "`progress_timeout` must be greater than zero",
        ),
        (
            "lease = \"a\", on_lost = \"sginal\"",
            "unknown value \"sginal\" of `on_lost`; did you mean `signal`?",
        ),
        ("lease = \"a\", on_lost = Signal", "`on_lost` must be \"drop\" or \"signal\""),
        (
            "lease = \"a\", crate = fence",
            "`crate` must be a path in a string, such as \"::fence_runtime\"",
        ),
        (
            "lease = \"a\", crate = \"a b\"",
            "`crate` must be a path in a string, such as \"::fence_runtime\"",
        ),
    ] {
        assert_eq!(mistakes(args), [message], "{args}");
    }
}

#[test]
fn all_mistakes_come_at_once() {
    assert_eq!(
        mistakes("leese = \"a\", ttl = \"1\", on_lost = \"dorp\", wait"),
        [
            "unknown option `leese`; did you mean `lease`?",
            "`wait` needs a value: write `wait = \"…\"`",
            "`ttl` has a number without a unit: add `ms`, `s`, `min`, `h`, `d` or `w`",
            "unknown value \"dorp\" of `on_lost`; did you mean `drop`?",
        ]
    );
}

#[test]
fn a_terminal_write_knows_one_option() {
    let mut errors = Errors::default();
    TerminalOptions::parse("lease = \"a\"".parse().unwrap(), &mut errors);
    assert_eq!(errors.messages(), ["unknown option `lease`; expected `crate`"]);
}
#[test]
fn a_lease_has_a_name() {
    for (args, expected) in [
        ("name = \"a:{0}\", ttl = \"30s\", renew = \"10s\", crate = \"fence\"", &[][..]),
        ("", &["missing option `name`: add `name = \"group:name\"`"]),
        ("nme = \"a\"", &["unknown option `nme`; did you mean `name`?"]),
        ("\"a\"", &["expected an option, such as `name = \"a\"`"]),
        ("name = NAME", &["`name` must be a string literal, such as \"group:name\""]),
        (
            "name = \"\", ttl = \"1s\", renew = \"1s\"",
            &[
                "lease name is empty: a lease needs a name such as \"group:job\"",
                "`renew` (1s) must be at most a third of `ttl` (1s)",
            ],
        ),
    ] {
        let mut errors = Errors::default();
        LeaseOptions::parse(args.parse().unwrap(), Span::call_site(), &mut errors);
        assert_eq!(errors.messages(), expected, "{args}");
    }
}

/// The tests of `fence-syntax` have every message, and `tests/ui` those that need no feature.
#[cfg(feature = "cron")]
#[test]
fn literal_schedules_are_validated() {
    let of = |args| mistakes(&format!("lease = \"a\", {args}"));
    assert_eq!(of(r#"cron = "30 2 1 * *", tz = "Europe/Berlin""#), [""; 0]);
    assert_eq!(
        of(r#"cron = "0 0 30 2 *", tz = "Berlin""#),
        [
            "`cron` (\"0 0 30 2 *\") never fires, because no date matches: change the day (`L` is \
             the last day of a month)",
            "`tz` (\"Berlin\") is not a known time zone: write \"Europe/Berlin\"",
        ]
    );
    assert_eq!(of(r#"cron = tenant.cron, tz = "Mars""#).len(), 1);
    assert_eq!(of(r#"cron = "0 0 3 ? * 2", tz = tenant.zone"#).len(), 1);
}

#[test]
fn backoff_has_a_first_delay_and_a_cap() {
    for (text, first, cap) in
        [("30s", 30, 3600), ("2h", 7200, 7200), ("1.5m .. 2m", 90, 120), ("5s..=5s", 5, 5)]
    {
        let args = format!("backoff = {text:?}").parse().unwrap();
        let backoff = JobOptions::parse(args, false, &mut Errors::default()).policy.backoff;
        assert_eq!(
            backoff.unwrap().literal,
            Some((Duration::from_secs(first), Duration::from_secs(cap)))
        );
    }
}

#[test]
fn mistakes_in_what_is_due_name_their_fix() {
    for (option, message) in [
        (r#"starts = "2027-02-29""#, r#"("2027-02-29") is not a time from 1970 to 4999: write"#),
        (r#"starts = "{since}""#, "`starts = tenant.since`"),
        ("starts = 2027-03-01", "must be a time in quotes"),
        ("catch_up = -1", "must be an integer from 0 to 100"),
        ("backoff = 30s..1h", "must be a string"),
        ("max_runtime = limit()?", "cannot use `?`"),
        ("enabled = load()?", "`enabled` cannot use `?`"),
        ("enabled = \"true\"", "`enabled` must be a `bool` without quotes"),
        ("max_attempts = self.attempts", "cannot use `self`"),
        ("renew = RENEW", "requires `ttl`"),
        ("delay = 120", "must be a duration in quotes"),
        (r#"delay = "366d""#, "365"),
        ("start_within = 120", "must be a duration in quotes"),
        (r#"start_within = "0s""#, "must be at least a second"),
        (r#"required = "true""#, "must be `true` or `false`"),
    ] {
        let found = mistakes(&format!(r#"lease = "a", every = "1d", {option}"#));
        assert!(found.len() == 1 && found[0].contains(message), "{option}: {found:?}");
    }
    assert!(mistakes(r#"lease = "a", every = "1m", delay = "1000m""#).is_empty());
    assert!(mistakes(r#"lease = "a", every = "1m", delay = "1d""#)[0].contains("1000 periods"));
    for option in
        [r#"starts = "2027-03-01""#, r#"delay = "2h""#, r#"start_within = "2h""#, "required = true"]
    {
        assert!(mistakes(&format!(r#"lease = "a", {option}"#))[0].contains("requires"), "{option}");
    }
}

#[test]
fn former_names_are_checked_like_a_name() {
    let of = |value: &str| mistakes(&format!(r#"lease = "a", renamed_from = {value}"#));
    let list = |count| format!("{:?}", Vec::from_iter((0..count).map(|at| format!("job{at}"))));
    for value in [r#""old""#, r#"["old"]"#, r#"["a", "b",]"#, &list(20)] {
        assert_eq!(of(value), [""; 0], "{value}");
    }
    for (value, message) in [
        ("old", "must be a string literal"),
        (r#"["a", b]"#, "must be a string literal"),
        (r#""""#, "has 0 bytes: use 1 to 100"),
        (&format!("{:?}", "x".repeat(101)), "has 101 bytes"),
        (r#"["a", " b"]"#, "white space at an end"),
        (r#""bill:{tenant}""#, "is not a template"),
        (r#"["a", "a"]"#, r#"has "a" twice"#),
        ("[]", "has 0 names: list 1 to 20"),
        (&list(21), "has 21 names: list 1 to 20"),
    ] {
        let found = of(value);
        assert!(found.len() == 1 && found[0].contains(message), "{value}: {found:?}");
    }
}

#[test]
fn a_former_name_is_not_the_jobs_own() {
    for (args, function, expected) in [
        (r#"renamed_from = "bill""#, "bill", 1),
        (r#"renamed_from = ["a", "match"]"#, "r#match", 1),
        (r#"name = "bill", renamed_from = "bill""#, "charge", 1),
        (r#"name = "charge", renamed_from = "bill""#, "bill", 0),
    ] {
        let options = JobOptions::parse(args.parse().unwrap(), false, &mut Errors::default());
        let mut errors = Errors::default();
        options.policy.check_former_names(&syn::parse_str(function).unwrap(), &mut errors);
        assert_eq!(errors.messages().len(), expected, "{args}");
    }
}

#[test]
fn a_key_is_shared_if_only_the_work_key_has_a_placeholder() {
    for (options, is_shared) in [
        (r#"lease = "billing", once = "{month}""#, true),
        (r#"lease = "billing:{tenant}", once = "{tenant}:{month}""#, true),
        (r#"lease = "billing:{self.tenant}", once = "{self.month}""#, true),
        (r#"lease = "billing:{month}", once = "pay:{month}""#, false),
        (r#"lease = "billing", once = "import""#, false),
        (r#"lease = Billing(*month), once = "{month}""#, false),
        (r#"lease = "billing", once = "{month}", generation = 2"#, false),
        (r#"lease = "billing""#, false),
    ] {
        let mut errors = crate::diag::Errors::default();
        let parsed = JobOptions::parse(options.parse().unwrap(), true, &mut errors);
        assert!(errors.is_empty(), "{options}");
        assert_eq!(parsed.shared_key().is_some(), is_shared, "{options}");
    }
}
