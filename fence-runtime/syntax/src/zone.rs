//! Validates time zone names.

use jiff::tz::{TimeZone, TimeZoneDatabase};

const MAX_ZONE_BYTES: usize = 50;
const FIX: &str = "use an IANA name, such as \"America/New_York\" or \"UTC\"";
/// Common abbreviations, and the zones that they can mean.
const ABBREVIATIONS: [(&str, &str); 17] = [
    ("PST PDT PT", "America/Los_Angeles"),
    ("MST MDT MT", "America/Denver"),
    ("MST", "America/Phoenix"),
    ("CST CDT CT", "America/Chicago"),
    ("CST", "Asia/Shanghai"),
    ("EST EDT ET", "America/New_York"),
    ("AKST AKDT", "America/Anchorage"),
    ("BRT", "America/Sao_Paulo"),
    ("BST", "Europe/London"),
    ("CEST", "Europe/Berlin"),
    ("EEST", "Europe/Athens"),
    ("IST", "Asia/Kolkata"),
    ("SGT", "Asia/Singapore"),
    ("KST", "Asia/Seoul"),
    ("JST", "Asia/Tokyo"),
    ("AEST AEDT", "Australia/Sydney"),
    ("NZST NZDT", "Pacific/Auckland"),
];

/// Checks a name at compile time, when the zone's rules do not matter. The error is a message.
pub fn check(name: &str) -> Result<(), String> {
    find([&TimeZoneDatabase::bundled(), jiff::tz::db()], name).map(drop)
}

/// Returns the zone from the first database that has it, or the error message.
pub fn find(databases: [&TimeZoneDatabase; 2], name: &str) -> Result<TimeZone, String> {
    if name.len() > MAX_ZONE_BYTES {
        return Err(format!("`tz` has {} bytes: {FIX}", name.len()));
    }
    if crate::is_quoted(name) {
        return Err(format!("`tz` ({name:?}) {}", crate::QUOTED));
    }
    let is_one_of = |names: &[&str]| names.iter().any(|other| name.eq_ignore_ascii_case(other));
    if is_one_of(&["local", "localtime", "posixrules"]) {
        return Err(format!("`tz` ({name:?}) can differ between replicas: {FIX}"));
    }
    if is_one_of(&["EST", "MST"]) {
        let fix = abbreviation(&name.to_ascii_uppercase()).unwrap_or_default();
        return Err(format!("`tz` ({name:?}) ignores daylight saving time: {fix}"));
    }
    let found = databases.iter().find_map(|database| database.get(name).ok());
    found.filter(|zone| !zone.is_unknown()).ok_or_else(|| {
        let typed = name.trim().replace(' ', "_").to_ascii_uppercase();
        let fix = abbreviation(&typed).or_else(|| fixed_offset(&typed)).or_else(|| cities(&typed));
        format!("`tz` ({name:?}) is not a known time zone: {}", fix.as_deref().unwrap_or(FIX))
    })
}

/// For `PST`.
fn abbreviation(typed: &str) -> Option<String> {
    let found = ABBREVIATIONS.iter().filter(|(short, _)| short.split(' ').any(|it| it == typed));
    let found = Vec::from_iter(found.map(|(_, zone)| format!("{zone:?}")));
    (!found.is_empty()).then(|| format!("use an IANA name, such as {}", found.join(" or ")))
}

/// For `GMT+8` or `-05:00`. The sign in the zone's name is the opposite one.
fn fixed_offset(typed: &str) -> Option<String> {
    let typed = typed.replace('_', "");
    let offset = ["GMT", "UTC", ""].into_iter().find_map(|prefix| typed.strip_prefix(prefix))?;
    let whole = offset.strip_suffix(":00").or(offset.strip_suffix("00").filter(|it| it.len() == 3));
    let hours: i8 = whole.unwrap_or(offset).parse().ok()?;
    (offset.starts_with(['+', '-']) && (-12..=14).contains(&hours)).then(|| {
        format!(
            "write \"Etc/GMT{:+}\", which is {hours:+} hours from UTC all year, or a city's IANA \
             name for daylight saving time",
            -hours
        )
    })
}

/// The zones of this city, unless the name puts it into another region.
fn cities(typed: &str) -> Option<String> {
    let names = Vec::from_iter(TimeZoneDatabase::bundled().available().map(|it| it.to_string()));
    let region = typed.split_once('/').map(|(region, _)| format!("{region}/"));
    let is_in = |name: &str, region: &str| name.to_ascii_uppercase().starts_with(region);
    let region = region.filter(|region| names.iter().any(|name| is_in(name, region)));
    let city =
        typed.rsplit('/').next().filter(|city| !city.starts_with("GMT") || *city == "GMT")?;
    let found = names.iter().filter(|name| {
        name.rsplit('/').next().is_some_and(|last| last.eq_ignore_ascii_case(city))
            && region.as_ref().is_none_or(|region| is_in(name, region))
    });
    let found = Vec::from_iter(found.map(|name| format!("{name:?}")));
    (!found.is_empty()).then(|| format!("write {}", found.join(" or ")))
}
