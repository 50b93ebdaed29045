//! Occurrences, their keys, and invalid options.

use std::{collections::HashSet, iter::successors, sync::Arc, time::Duration};

use jiff::{
    Timestamp,
    tz::{Offset, TimeZone},
};

use super::{
    cron::Cron,
    date_time,
    period::Times,
    schedule::{Occurrence, Schedule},
    work::Work,
    zones,
};

const HOUR: i64 = 3_600_000_000;

fn micros(time: &str) -> i64 {
    time.parse::<Timestamp>().unwrap().as_microsecond()
}

fn following(schedule: &Schedule, from: i64) -> impl Iterator<Item = Occurrence> {
    successors(schedule.after(from), |last| schedule.after(last.at))
}

/// A schedule and a start, and then each occurrence's key and time.
const CASES: &str = "\
    30 2 * * * Europe/Berlin @ 2027-03-27T12:00Z
    2027-03-28T02:30:00 @ 2027-03-28T03:00+02
    2027-03-29T02:30:00 @ 2027-03-29T02:30+02

    30 2 * * * Europe/Berlin @ 2027-10-30T12:00Z
    2027-10-31T02:30:00 @ 2027-10-31T02:30+02
    2027-11-01T02:30:00 @ 2027-11-01T02:30+01

    0 * * * * Europe/Berlin @ 2027-10-31T01:30+02
    2027-10-31T02:00:00 @ 2027-10-31T02:00+02
    2027-10-31T02:00:00+2 @ 2027-10-31T02:00+01
    2027-10-31T03:00:00 @ 2027-10-31T03:00+01

    30 * * * * Europe/Berlin @ 2027-03-28T01:30+01
    2027-03-28T03:30:00 @ 2027-03-28T03:30+02

    */20 2,14 * * * Europe/Berlin @ 2027-03-28T00:00Z
    2027-03-28T02:40:00 @ 2027-03-28T03:00+02
    2027-03-28T14:00:00 @ 2027-03-28T14:00+02

    0 0 * * * America/Santiago @ 2027-09-04T12:00Z
    2027-09-05T00:00:00 @ 2027-09-05T01:00-03

    0 6 * * 1 UTC @ 2027-01-01T00:00Z
    2027-01-04T06:00:00 @ 2027-01-04T06:00Z

    0 0 L * * UTC @ 2028-02-01T00:00Z
    2028-02-29T00:00:00 @ 2028-02-29T00:00Z

    0 12 L-1 * * UTC @ 2028-01-30T12:00Z
    2028-02-28T12:00:00 @ 2028-02-28T12:00Z
    2028-03-30T12:00:00 @ 2028-03-30T12:00Z

    0 0 29 2 +MON UTC @ 2027-01-01T00:00Z
    2044-02-29T00:00:00 @ 2044-02-29T00:00Z

    every 1d offset 3h @ 2026-11-30T02:59:59.9Z
    2026-11-30T03:00:00Z/P1D @ 2026-11-30T03:00Z";

#[test]
fn known_occurrences() {
    for case in CASES.split("\n\n") {
        let mut lines = case.lines().map(|line| line.trim().split_once(" @ ").unwrap());
        let (text, from) = lines.next().unwrap();
        let schedule = Schedule::parse(text).unwrap();
        let mut found = following(&schedule, micros(from));
        for (key, at) in lines {
            assert_eq!(
                found.next(),
                Some(Occurrence { key: key.into(), at: micros(at) }),
                "{text}"
            );
        }
    }
}

#[test]
fn other_keys_are_not_found() {
    for (text, key) in [
        ("30 2 * * * Europe/Berlin", "2027-10-31T02:30:00+2"),
        ("30 2 * * * Europe/Berlin", "2027-03-28T03:00:00"),
        ("30 * * * * Europe/Berlin", "2027-03-28T02:30:00"),
        ("30 2 * * * UTC", "2027-02-30T02:30:00"),
        ("30 2 * * * UTC", "2027-00-é"),
        ("every 1d", "2027-03-28T03:00:00Z/P1D"),
        ("every 1d", "2027-03-28T00:00:00Z/PT1H"),
    ] {
        assert_eq!(Schedule::parse(text).unwrap().find(key), None, "{text}: {key}");
    }
}

#[test]
fn text_is_canonical_and_parses_again() {
    for (text, canonical) in [
        ("@Monthly utc", "0 0 1 * * UTC"),
        ("@weekly UTC", "0 0 * * 0 UTC"),
        (" 0  0\t3 ? * mon-fri\n europe/berlin", "0 0 3 ? * MON-FRI Europe/Berlin"),
        ("0 0/5 22-2 ? * FRI-MON * UTC", "0 0-59/5 22-23,0-2 ? * FRI-SAT,SUN-MON UTC"),
        ("0 3 L-02 * ? * UTC", "0 3 L-2 * ? UTC"),
        ("0 0 3 ? * 1-7 UTC", "0 0 3 ? * SUN-SAT UTC"),
        ("0 3 * * FRI-SUN UTC", "0 3 * * FRI-SUN UTC"),
        ("0 3 * * 7 UTC", "0 3 * * 7 UTC"),
        ("every 24h offset 5400s", "every 1d offset 90m"),
    ] {
        for text in [text, canonical] {
            assert_eq!(Schedule::parse(text).unwrap().text(), canonical);
        }
    }
    for text in ["", "every ", "every 0s", "every é", "every 999999999999999999d"] {
        assert!(Schedule::parse(text).is_err(), "{text}");
    }
}

#[test]
fn mistakes_name_their_fix() {
    let cron = |expression: &str| Work::cron(expression, "UTC");
    let second = Duration::from_secs(1);
    for (work, expected) in [
        (cron("0 0 30 2 *"), "never fires"),
        (Work::cron("@daily", "new york"), "write \"America/New_York\""),
        (cron("@daily").catch_up(101), "at most 100"),
        (Work::once("a").catch_up(1), "requires `cron` or `every`"),
        (Work::once("a").starts("2027-03-01"), "`starts` requires `cron` or `every`"),
        (Work::unnamed().required(true), "requires `once`, `cron` or `every`"),
        (cron("@daily").starts("2027-03-01T24:00"), "is not a time"),
        (cron("@daily").starts(std::time::UNIX_EPOCH - second), "from 1970 to 4999"),
        (cron("@daily").start_within(Duration::ZERO), "a second to 365 days"),
        (Work::unnamed().name("n".repeat(101)), "at most 100"),
        (Work::unnamed().max_attempts(0), "at least 1"),
        (Work::unnamed().backoff(Duration::ZERO, second), "greater than zero"),
        (Work::unnamed().backoff(second * 2, second), "swap the two"),
        (Work::unnamed().backoff(second, Duration::MAX), "at most 365 days"),
    ] {
        let error = work.policy("job").expect_err(expected).to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn searches_agree_across_clock_changes() {
    // Changes at midnight, by 30 minutes, by two hours and by a whole day.
    let zones = "Europe/Berlin America/Santiago America/Havana America/Nuuk Australia/Lord_Howe \
                 Antarctica/Troll Pacific/Apia Africa/Casablanca";
    let mut rng = fastrand::Rng::with_seed(1);
    for (zone, round) in zones.split(' ').flat_map(|zone| (0..60).map(move |n| (zone, n))) {
        let minute = rng.choice(["0", "30", "59", "*/20", "15,45"]).unwrap();
        let hour = rng.choice(["*", "0", "1", "2", "3", "23", "1-3", "*/2"]).unwrap();
        let days = rng.choice(["* * *", "* * *", "* * SUN", "L * *", "L-3 * *"]).unwrap();
        let schedule = Schedule::parse(&format!("{minute} {hour} {days} {zone}")).unwrap();
        let zone = zones::zone(zone).unwrap();
        let changes = zone.following("2011-12-01T00:00Z".parse().unwrap());
        let change = changes.take(if round < 15 { 1 } else { rng.usize(1..80) }).last().unwrap();
        let from = change.timestamp().as_microsecond() - rng.i64(0..3 * HOUR);
        let mut last = schedule.latest(from).unwrap();
        let mut keys = HashSet::from([last.key.clone()]);
        for _ in 0..15 {
            let next = schedule.after(last.at).unwrap();
            assert!(next.at > last.at && keys.insert(next.key.clone()), "{schedule:?} {next:?}");
            for now in [last.at, rng.i64(last.at..next.at), next.at - 1] {
                assert_eq!(schedule.latest(now).as_ref(), Some(&last), "{schedule:?}");
                assert_eq!(schedule.after(now).as_ref(), Some(&next), "{schedule:?}");
            }
            assert_eq!(schedule.find(&next.key).as_ref(), Some(&next), "{schedule:?}");
            last = next;
        }
    }
}

#[test]
fn keys_agree_between_different_zone_rules() {
    for expression in ["30 2 * * *", "0 2,14 * * *", "0 3 * * SUN", "0 0 1 * *"] {
        let rules = ["CET-1CEST,M3.5.0,M10.5.0/3", "CET-1CEST,M4.1.0/0,M9.1.0", "CET-1"];
        let [current, moved, abolished] = rules.map(|rule| {
            let cron = Cron::new(expression, TimeZone::posix(rule).unwrap()).unwrap();
            let schedule = Schedule::Cron(Arc::new(cron));
            let all = following(&schedule, micros("2027-01-01T12:00Z"));
            all.take(730).map(|it| it.key).collect::<Vec<_>>()
        });
        assert!(current.len() == 730 && current == moved && current == abolished, "{expression}");
    }
}

#[test]
fn dates_in_keys_agree_with_jiff() {
    let mut rng = fastrand::Rng::with_seed(2);
    for _ in 0..10_000 {
        let seconds = rng.i64(-62_000_000_000..253_000_000_000);
        let text = Offset::UTC.to_datetime(Timestamp::from_second(seconds).unwrap()).to_string();
        assert_eq!(date_time::parse(&text), Some(seconds), "{text}");
    }
}

#[test]
fn no_time_or_expression_panics() {
    let mut rng = fastrand::Rng::with_seed(3);
    let mut times = vec![i64::MIN, -1, 0, i64::MAX];
    times.extend([Timestamp::MIN, Timestamp::MAX].map(Timestamp::as_microsecond));
    times.extend(["0001-01-01T00:00Z", "4999-12-31T22:59Z"].map(micros));
    times.extend((0..200).map(|_| rng.i64(..) >> rng.u32(0..12)));
    for text in ["every 365d offset 1s", "* * * * * * UTC", "30 2 29 2 * Europe/Berlin"] {
        let schedule = Schedule::parse(text).unwrap();
        for &now in &times {
            assert!(schedule.latest(now).is_none_or(|it| it.at <= now), "{text} {now}");
            assert!(schedule.after(now).is_none_or(|it| it.at > now), "{text} {now}");
            let period = schedule.period(Times { previous: now, at: now, next: now });
            let _ = (period.at(), period.at_local());
        }
    }
    let parts: Vec<_> = "* ? / - , # + L W 0 1 7 31 65535 SUN FEB é @".split(' ').collect();
    for _ in 0..2000 {
        let field: String = (0..rng.u8(1..5)).map(|_| parts[rng.usize(..parts.len())]).collect();
        let mut fields = ["*"; 6];
        fields[rng.usize(..6)] = &field;
        if let Ok(cron) = Cron::new(&fields.join(" "), TimeZone::UTC) {
            assert!(cron.after(0).is_some() && cron.latest(0).is_some(), "{fields:?}");
        }
    }
}

#[test]
fn delays_double_up_to_the_cap_with_jitter() {
    let retry = Work::unnamed().policy("job").unwrap().retry;
    for (attempt, seconds) in [(i64::MIN, 30), (1, 30), (2, 60), (7, 1920), (i64::MAX, 3600)] {
        let delays: HashSet<_> = (0..20).map(|_| retry.delay(attempt)).collect();
        let allowed = Duration::from_millis(seconds * 899)..=Duration::from_secs(seconds);
        assert!(delays.len() > 1 && delays.iter().all(|it| allowed.contains(it)), "{delays:?}");
    }
}

#[test]
fn the_default_name_is_the_last_path_segment() {
    for path in ["bill", "app::bill", "app::Billing<sqlx::Postgres>::bill", "app::bill<a::B>"] {
        assert_eq!(&*Work::unnamed().policy(path).unwrap().job, "bill");
    }
}

#[test]
fn starts_is_local_unless_it_has_an_offset() {
    for (text, expected) in [
        ("2027-07-01", "2027-06-30T22:00Z"),
        ("2028-02-29 06:30", "2028-02-29T05:30Z"),
        ("2027-07-01T06:30:15.25Z", "2027-07-01T06:30:15Z"),
        ("2027-07-01 06:30:00-03", "2027-07-01T09:30Z"),
        ("2027-07-01T06:30+05:30", "2027-07-01T01:00Z"),
    ] {
        let policy = Work::cron("@daily", "Europe/Berlin")
            .required(true)
            .starts(text)
            .policy("job")
            .unwrap();
        assert_eq!(policy.starts, micros(expected), "{text}");
    }
}

#[test]
fn counts_agree_with_the_occurrences() {
    let mut rng = fastrand::Rng::with_seed(1);
    for zone in ["Europe/Berlin", "America/Havana", "Australia/Lord_Howe", "Asia/Kathmandu"] {
        for expression in ["*/20 * * * *", "15,45 1-3 * * *", "0,30 0 0,2 * * SUN", "30 2 * * *"] {
            let schedule = Schedule::parse(&format!("{expression} {zone}")).unwrap();
            for from in ["2027-03-01T00:00Z", "2027-09-25T00:00Z"].map(micros) {
                let all = following(&schedule, from + rng.i64(0..48 * HOUR));
                let all = Vec::from_iter(all.take_while(|it| it.at < from + 1200 * HOUR));
                assert_eq!(schedule.count(all[0].at, all[all.len() - 1].at), all.len() as i64);
            }
        }
    }
}
