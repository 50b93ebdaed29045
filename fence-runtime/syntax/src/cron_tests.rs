//! Accepted forms and hints mean what was typed. The expected values come from plain arithmetic.

use std::collections::BTreeSet;

use fastrand::Rng;

use crate::cron::expression;

const DAYS: [&str; 7] = ["SUN", "MON", "TUE", "WED", "THU", "FRI", "SAT"];

/// The values of a field of an expression with seconds.
fn values(text: &str, at: usize) -> BTreeSet<u16> {
    let it = expression(text).unwrap_or_else(|error| panic!("{error}")).1.pattern;
    let fields = [it.seconds, it.minutes, it.hours, it.days, it.months, it.days_of_week];
    fields[at].values().into_iter().collect()
}

fn walk(from: u16, to: u16, step: u16, (first, count): (u16, u16)) -> BTreeSet<u16> {
    let length = (to + count - from) % count;
    (0..=length).step_by(step.into()).map(|it| first + (from - first + it) % count).collect()
}

#[test]
fn steps_and_wrapping_ranges_mean_what_was_typed() {
    let mut rng = Rng::with_seed(1);
    for _ in 0..600 {
        let at = rng.usize(..5);
        let (first, count) = [(0, 60), (0, 60), (0, 24), (1, 31), (1, 12)][at];
        let [from, to] = [(); 2].map(|()| rng.u16(first..first + count));
        let (step, last) = (rng.u16(2..8), first + count - 1);
        let (field, to, step) = match rng.u8(..3) {
            0 => (format!("{from}/{step}"), last, step),
            1 if at != 3 => (format!("{from}-{to}/{step}"), to, step),
            _ => (format!("{from}-{to}"), to, 1),
        };
        let mut fields = ["0", "0", "0", "*", "*", "?", "*"];
        fields[at] = &field;
        let text = fields[..rng.usize(6..=7)].join(" ");
        assert_eq!(values(&text, at), walk(from, to, step, (first, count)), "{text}");
        // The stored form is final, and croner alone reads it, as older releases do.
        let (stored, pattern, _) = expression(&text).unwrap();
        assert_eq!(expression(&stored).unwrap().0, stored);
        assert_eq!(stored.parse::<croner::Cron>().unwrap(), pattern);
    }
}

#[test]
fn both_readings_of_weekday_numbers_mean_what_was_typed() {
    for (from, to, step) in (0..49 * 3).map(|it| (it % 7 + 1, it / 7 % 7 + 1, it / 49 + 1)) {
        let by = if step > 1 { format!("/{step}") } else { String::new() };
        let [quartz, crontab] =
            [1, 0].map(|sunday| walk((from - sunday) % 7, (to - sunday) % 7, step, (0, 7)));
        let name = |day: u16| DAYS[usize::from(day % 7)];
        let named = format!("0 0 0 ? * {}-{}{by}", name(from), name(to));
        assert_eq!(values(&named, 5), crontab, "{named}");
        assert_eq!(values(&format!("0 0 * * {from}-{to}{by}"), 5), crontab, "{named}");
        let text = format!("0 0 0 ? * {from}-{to}{by}");
        let hints = match expression(&text) {
            Ok(_) => [text.clone(), text.clone()],
            Err(error) => [3, 5].map(|at| error.split('`').nth(at).unwrap().to_owned()),
        };
        assert_eq!(hints.map(|hint| values(&hint, 5)), [quartz, crontab], "{text}");
    }
}

/// Quartz has no weekday 0, so these are crontab's.
#[test]
fn a_zero_settles_the_weekdays_and_is_stored_readably() {
    let mut rng = Rng::with_seed(3);
    for _ in 0..300 {
        let mut parts = [
            rng.choice(["0", "6-0", "0/2", "0-7", "0-7/3", "0-2", "4-0/2"]).unwrap(),
            rng.choice(["1", "2-4", "7", "5-7/2", "SUN-7", "WED"]).unwrap(),
        ];
        rng.shuffle(&mut parts);
        let (stored, ..) = expression(&format!("0 0 9 ? * {}", parts.join(","))).unwrap();
        assert_eq!(
            values(&stored, 5),
            values(&format!("0 9 * * {}", parts.join(",")), 5),
            "{parts:?}"
        );
        assert_eq!(expression(&stored).unwrap().0, stored);
    }
}

#[test]
fn what_croner_accepts_keeps_its_text_and_meaning() {
    let (mut rng, mut accepted) = (Rng::with_seed(2), 0);
    let parts = Vec::from_iter("* ? / - , # + L W 0 1 2 5 7 31 SUN FRI FEB".split(' '));
    for _ in 0..6000 {
        let field: String = (0..rng.u8(1..6)).map(|_| parts[rng.usize(..parts.len())]).collect();
        let mut fields = ["0", "0", "*", "*", "*"];
        fields[rng.usize(..5)] = &field;
        let text = fields.join(" ");
        match (text.parse::<croner::Cron>(), expression(&text)) {
            (Ok(before), Ok(now)) => {
                assert_eq!(now, (text, before, 0));
                accepted += 1;
            }
            (Ok(_), Err(error)) => {
                assert!(
                    error.contains("restarts after") || error.contains("never fires"),
                    "{error}"
                );
            }
            (_, Ok((stored, ..))) => assert_eq!(expression(&stored).unwrap().0, stored),
            _ => {}
        }
    }
    assert!(accepted > 200, "{accepted}");
}

#[test]
fn the_error_for_a_weekday_step_names_an_interval_of_weeks() {
    for (weekday, options) in [
        ("MON/2", r#"`every = "2w", offset = "4d"`"#),
        ("5/2", r#"`every = "2w", offset = "1d"`"#),
        ("WED/4", r#"`every = "4w", offset = "6d"`"#),
        ("THU/3", r#"`every = "3w"`"#),
    ] {
        let error = expression(&format!("0 9 * * {weekday}")).unwrap_err();
        assert!(error.contains(options), "{error}");
    }
}

#[test]
fn the_advice_to_use_two_jobs_warns_that_their_periods_overlap() {
    for text in ["0 3 1 * MON", "0 3 L * MON"] {
        let error = expression(text).unwrap_err();
        assert!(error.contains("Each job's periods cover all time"), "{error}");
    }
}

#[test]
fn mistakes_name_their_fix() {
    for (text, expected) in [
        ("", "has 0 fields: write `minute hour"),
        ("0 0 30 2 *", "never fires"),
        ("0 0 15 * +MON#1", "never fires"),
        ("H/15 * * * *", "Jenkins derives a minute"),
        ("0 0 L-28 * *", "up to 27 days"),
        ("0 0 L-1 * +MON", "no other day"),
        ("0 0 1,L-1 * *", "no other day"),
        ("0 0 28-3/2 * *", "list the days"),
        ("0 0 0/2 * *", "invalid day `0/2`"),
        ("0/90 * * * *", "minute field restarts after 60"),
        ("0 0 * * 1/2", "write `MON-SUN/2` or `MON-SAT/2`"),
        (&format!("{} * * * *", ["9-8/2"; 9].join(",")), "once its ranges are split"),
        ("0 24 * * *", "invalid hour `24`: use 0-23"),
        ("*/90 * * * *", "minute field restarts after 60"),
        ("0 0 3 ? * 2", "`0 0 3 ? * MON` for Quartz, or `0 0 3 ? * TUE` for crontab"),
        ("0 3 ? * 6L *", "`0 3 ? * FRI#L` for Quartz, or `0 3 ? * SAT#L` for crontab"),
        ("0 3 1-7 * mon", "write `0 3 1-7 * +MON`; for either, use two jobs"),
        ("0 3 2,9 * MON", "`0 3 2,9 * *` and `0 3 1,3-8,10-31 * +MON`"),
        ("0 6 +13 * *", "invalid day `+13`"),
        ("0 0 3 * * * 2027", "the year `2027`"),
        ("0 3 * * * Europe/Berlin", "move it to `tz`"),
        ("CRON_TZ=UTC 0 3 * * *", "move it to `tz`"),
        ("cron(0 12 * * ? *)", "is inside `cron(…)`"),
        ("0 2 * * * # nightly", "has a comment"),
        ("0 2 * * * /usr/bin/bill", "has a command"),
        ("0 0 1, 15 * *", "lists without spaces"),
        ("@every 5m", "`every` for an interval"),
        ("0 3 * * \u{1b}", "character '\\u{1b}'"),
        (&"1,".repeat(200), "has 400 bytes"),
        ("Hourly", "write \"@hourly\""),
        ("often", "has 1 field"),
    ] {
        let error = expression(text).expect_err(expected);
        assert!(error.contains(expected), "{error}");
    }
}
