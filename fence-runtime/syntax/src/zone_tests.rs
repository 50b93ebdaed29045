//! Zone names, and the hints for those that are not accepted.

use jiff::{
    Timestamp,
    tz::{TimeZone, TimeZoneDatabase},
};

use crate::zone::find;

fn zone(name: &str) -> Result<TimeZone, String> {
    find([jiff::tz::db(), &TimeZoneDatabase::bundled()], name)
}

#[test]
fn zones_need_no_system_database() {
    let zone =
        find([&TimeZoneDatabase::none(), &TimeZoneDatabase::bundled()], "Europe/Berlin").unwrap();
    assert_eq!(zone.to_offset("2027-07-01T00:00Z".parse().unwrap()).seconds(), 7200);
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
fn mistakes_name_their_fix() {
    for (name, expected) in [
        ("new york", "write \"America/New_York\""),
        ("+05:30", "use an IANA name"),
        ("Europe/Cordoba", "use an IANA name"),
        ("central", "\"Canada/Central\" or \"US/Central\""),
        ("", "use an IANA name"),
        ("Etc/Unknown", "not a known time zone"),
        ("localtime", "differ between replicas"),
        ("EST", "ignores daylight saving time: use an IANA name, such as \"America/New_York"),
        ("pst", "such as \"America/Los_Angeles\""),
        ("CST", "\"America/Chicago\" or \"Asia/Shanghai\""),
    ] {
        let error = zone(name).expect_err(expected);
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn a_value_that_has_kept_its_quotes_gets_that_advice() {
    for quote in ['"', '\''] {
        let quoted = |text: &str| format!("{quote}{text}{quote}");
        let errors = [
            zone(&quoted("Europe/Berlin")).err(),
            crate::cron::expression(&quoted("0 2 * * *")).err(),
            crate::start::start_time(&quoted("2027-03-01")).err(),
            crate::duration::parse(&quoted("1h"), crate::duration::ShortClock::Ambiguous).err(),
        ];
        for error in errors.map(Option::unwrap) {
            assert!(error.ends_with("remove the quotes"), "{error}");
        }
    }
}
