//! Accepted forms and hints mean what was typed. The expected values come from plain arithmetic.

use std::collections::BTreeSet;

use fastrand::Rng;
use jiff::Timestamp;

use super::{cron_schedule::CronSchedule, cron_syntax::expression, zones::zone};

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

#[test]
fn both_readings_of_a_day_with_a_weekday_mean_what_was_typed() {
    let mut rng = Rng::with_seed(4);
    let start: Timestamp = "2027-01-01T00:00Z".parse().unwrap();
    let dates = |text: &str| {
        let schedule = CronSchedule::parse(text, "UTC").unwrap();
        Vec::from_iter(schedule.after(start).map(|it| it.date()).take_while(|it| it.year() == 2027))
    };
    let year = dates("0 3 * * *");
    for _ in 0..30 {
        let (from, single, weekday) = (rng.i8(1..=25), rng.i8(1..=31), rng.i8(0..7));
        let to = from + rng.i8(1..=6);
        let text = format!("0 3 {from}-{to},{single} * {weekday}");
        let error = expression(&text).unwrap_err();
        let [both, by_day, rest] = [3, 5, 7].map(|at| dates(error.split('`').nth(at).unwrap()));
        for date in &year {
            let is_day = (from..=to).contains(&date.day()) || date.day() == single;
            let is_weekday = date.weekday().to_sunday_zero_offset() == weekday;
            let runs = by_day.iter().chain(&rest).filter(|it| *it == date).count();
            assert_eq!(both.contains(date), is_day && is_weekday, "{text} on {date}");
            assert_eq!(runs, usize::from(is_day || is_weekday), "{text} on {date}");
        }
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
fn the_hint_for_an_offset_has_that_offset() {
    for hours in -12..=14_i32 {
        let forms = [format!("{hours:+}"), format!("{hours:+03}:00"), format!("{hours:+03}00")];
        for typed in ["GMT", "utc", "UTC ", ""]
            .into_iter()
            .flat_map(|it| forms.iter().map(move |form| format!("{it}{form}")))
        {
            let found = zone(&typed).or_else(|error| zone(error.split('"').nth(3).unwrap()));
            assert_eq!(
                found.unwrap().to_offset(Timestamp::UNIX_EPOCH).seconds(),
                hours * 3600,
                "{typed}"
            );
        }
    }
}

#[test]
fn a_schedule_describes_itself_and_lists_its_times() {
    for (text, words, times) in [
        ("30 2 * * *", "At 02:30", "03-28 03:00, 03-29 02:30"),
        ("*/20 * * * *", "Every 20 minutes", "03-27 13:20, 03-27 13:40"),
        ("*/45 */5 * * *", "0 and 45", "03-27 15:00, 03-27 15:45"),
        ("0 6 L-1 * *", "on the day before the last day", "03-30 06:00, 04-29 06:00"),
        ("0 6 L-4 * *", "4 days before the last day", "04-26 06:00, 05-27 06:00"),
    ] {
        let schedule = CronSchedule::parse(text, "Europe/Berlin").unwrap();
        assert!(schedule.describe().contains(words), "{}", schedule.describe());
        let next = schedule.after("2027-03-27T12:00Z".parse().unwrap()).take(2);
        assert_eq!(
            Vec::from_iter(next.map(|it| it.strftime("%m-%d %H:%M").to_string())).join(", "),
            times
        );
    }
}

fn description(text: &str) -> String {
    CronSchedule::parse(text, "UTC").unwrap().describe()
}

#[test]
fn the_description_names_days_that_some_months_lack() {
    for (text, days) in [
        ("0 0 31 * *", "31"),
        ("0 0 30 * *", "30"),
        ("0 0 29 * *", "29"),
        ("0 0 29 FEB *", "29"),
        ("0 0 31W * *", "31"),
        ("0 0 15,30 * *", "30"),
        ("0 0 30-31 * *", "30"),
        ("0 0 29,31 * *", "29 or 31"),
        ("0 0 0 31 3,6,9,12 ?", "31"),
    ] {
        let expected = format!(". Months without day {days} skip that run; `L` is the last day");
        assert!(description(text).contains(&expected), "{}", description(text));
    }
    let fifth_friday = description("0 0 * * FRI#5");
    assert!(fifth_friday.contains("skip that run; `#L` is the last"), "{fifth_friday}");
}

#[test]
fn the_description_has_no_warning_if_no_month_is_too_short() {
    for text in [
        "@monthly",
        "31 0 * * *",
        "0 0 28 * *",
        "0 0 L * *",
        "0 0 L-2 * *",
        "0 0 30,L * *",
        "0 0 */2 * *",
        "0 0 10-31 * *",
        "0 0 31 DEC *",
        "0 0 30 3,6,9,12 *",
        "0 0 * * FRI#4",
    ] {
        assert!(!description(text).contains("skip"), "{text}: {}", description(text));
    }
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
