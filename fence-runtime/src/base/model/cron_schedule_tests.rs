//! The times and the description of a `CronSchedule`.

use std::sync::Arc;

use fastrand::Rng;
use fence_syntax::cron::expression;
use jiff::Timestamp;

use super::{cron::Cron, cron_schedule::CronSchedule};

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
fn a_schedule_is_parsed_once_however_many_are_in_use() {
    let parse = |n: u32| {
        let text = format!("{} {} {} * * *", n % 60, n / 60 % 60, n / 3600);
        Cron::cached(&(text, "UTC".into())).unwrap()
    };
    let unused = Arc::downgrade(&parse(0));
    let in_use = Vec::from_iter((1..10_000).map(parse));
    assert!((1..).zip(&in_use).all(|(n, first)| Arc::ptr_eq(first, &parse(n))));
    assert_eq!(unused.strong_count(), 0);
}
