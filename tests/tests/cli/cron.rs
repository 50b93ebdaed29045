//! `fence cron`, and the zone rules that it shares with jobs.

use std::fs;

use crate::support::{command, fence};

/// It is never opened.
const URL: &str = "sqlite:missing.db";

#[test]
fn it_lists_times_and_explains_mistakes() {
    let berlin = "cron @daily --tz Europe/Berlin --after 2027-03-27T12:00Z -n 2";
    fence(URL, berlin, 0).has(&["0 0 * * * Europe/Berlin", "Mon 2027-03-29 00:00:00 +02:00"]);
    let next = &fence(URL, &format!("{berlin} --json"), 0).json()["next"];
    assert_eq!(next.to_string(), r#"["2027-03-28T00:00:00+01:00","2027-03-29T00:00:00+02:00"]"#);
    fence(URL, "cron @daily --tz GMT+8", 2).has(&["Etc/GMT-8"]);
    fence(URL, "cron @daily --tz -05:00", 2).has(&["Etc/GMT+5"]);
    fence(URL, "cron @daily --tz EST", 2).has(&["daylight saving"]);
    fence(URL, "cron daily", 2).has(&["write \"@daily\""]);
    fence(URL, "cron @daily -n 1001", 2);
}

#[test]
fn the_newer_zone_rules_win() {
    let system = tempfile::tempdir().unwrap();
    // A TZif file of version 1 with one type, five hours ahead of UTC.
    let counts = [0, 0, 0, 0, 1, 4].map(u32::to_be_bytes).concat();
    let rules = [&b"TZif"[..], &[0; 16], &counts, &18_000_u32.to_be_bytes(), b"\0\0ABC\0"].concat();
    fs::create_dir(system.path().join("Asia")).unwrap();
    fs::write(system.path().join("Asia/Tokyo"), rules).unwrap();
    for (file, version, offset) in [
        ("+VERSION", "unknown", "+05:00"),
        ("+VERSION", "2025b\n", "+09:00"),
        ("tzdata.zi", "# version 2999a\n# more", "+05:00"),
        ("tzdata.zi", "# version 2025b-dirty\n", "+09:00"),
    ] {
        fs::write(system.path().join(file), version).unwrap();
        let mut cron = command(URL, "cron @daily --tz Asia/Tokyo");
        let shown = String::from_utf8(cron.env("TZDIR", system.path()).output().unwrap().stdout);
        assert!(shown.as_ref().unwrap().contains(offset), "{version}: {shown:?}");
    }
}
