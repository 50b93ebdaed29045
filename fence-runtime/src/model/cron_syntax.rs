//! Validates cron expressions and time zone names. `fence-macros` compiles this file too, through a
//! symbolic link, so literals and run-time values get the same checks and messages.

use croner::{Cron, CronError};
use jiff::{
    civil::{DateTime, date},
    tz::{TimeZone, TimeZoneDatabase},
};

const MAX_EXPRESSION_BYTES: usize = 200;
const MAX_ZONE_BYTES: usize = 50;
const FORMAT: &str = "write `minute hour day month weekday`, such as \"30 2 * * MON-FRI\"";
const WEEKDAYS: [&str; 7] = ["SUN", "MON", "TUE", "WED", "THU", "FRI", "SAT"];
/// Each field's name, its values, and how many there are.
const FIELDS: [(&str, &str, u16); 6] = [
    ("second", "0-59", 60),
    ("minute", "0-59", 60),
    ("hour", "0-23", 24),
    ("day", "1-31 or L", 31),
    ("month", "1-12 or JAN-DEC", 12),
    ("weekday", "MON-SUN", 7),
];
/// croner searches up to the year 5000. The years from here on have every date on every weekday.
const LAST_CYCLE: DateTime = date(4970, 1, 1).at(0, 0, 0, 0);

/// Returns the expression in canonical form and parsed, or the error message.
pub(crate) fn expression(text: &str) -> Result<(String, Cron), String> {
    if text.len() > MAX_EXPRESSION_BYTES {
        return Err(format!(
            "`cron` has {} bytes: shorten it to {MAX_EXPRESSION_BYTES} with ranges or steps",
            text.len()
        ));
    }
    parse(&text.to_ascii_uppercase()).map_err(|mistake| format!("`cron` ({text:?}) {mistake}"))
}

fn parse(text: &str) -> Result<(String, Cron), String> {
    let fields: Vec<&str> = text.split_whitespace().collect();
    if let Some(c) = fields.concat().chars().find(|c| !c.is_ascii_graphic()) {
        return Err(format!("contains the character {c:?}: {FORMAT}"));
    }
    let is_zone = |field: &&str| TimeZoneDatabase::bundled().get(field).is_ok();
    if text.contains("TZ=") || fields.last().is_some_and(is_zone) {
        return Err("contains a time zone: move it to `tz`".into());
    }
    let (day, weekday) = match fields[..] {
        [first, ..] if first.starts_with('@') => return nickname(text),
        [_, _, day, _, weekday] | [_, _, _, day, _, weekday] => (day, weekday),
        [_, _, _, _, _, _, _] => {
            return Err("has 7 fields, but years are not supported: remove the last field".into());
        }
        [_] => return Err(format!("has 1 field: {FORMAT}")),
        _ => return Err(format!("has {} fields: {FORMAT}", fields.len())),
    };
    if let [_, _, "?", _, _, _] | [_, _, _, _, "?", _] = fields[..] {
        return Err("ends with a year, which is not supported: remove the last field".into());
    }
    let canonical = fields.join(" ");
    let cron: Cron = canonical.parse().map_err(|error| invalid_field(&fields, &error))?;
    check_steps(&fields)?;
    if fields.len() == 6 || day == "?" {
        check_weekday_names(weekday)?;
    }
    let is_any = |field| matches!(field, "*" | "?");
    if !is_any(day) && !is_any(weekday) && !weekday.starts_with('+') {
        return Err(format!(
            "sets both the day and the weekday, which can mean either or both: replace one with \
             `*`, or write `+{weekday}` to require both"
        ));
    }
    if cron.find_next_occurrence(&LAST_CYCLE, true).is_err() {
        return Err("never fires, because no date matches: change the day (`L` is the last day \
                    of a month)"
            .into());
    }
    Ok((canonical, cron))
}

fn nickname(text: &str) -> Result<(String, Cron), String> {
    let cron: Cron = text.parse().map_err(|_| {
        "is unknown: use @hourly, @daily, @weekly, @monthly or @yearly, or `every` for an interval"
    })?;
    Ok((cron.as_str().to_owned(), cron))
}

/// croner's errors do not name the field, so this parses each field alone.
fn invalid_field(fields: &[&str], error: &CronError) -> String {
    for (at, field) in (FIELDS.len() - fields.len()..).zip(fields) {
        let is_valid = |field: &str| {
            let mut alone = ["*"; FIELDS.len()];
            alone[at] = field;
            alone.join(" ").parse::<Cron>().is_ok()
        };
        if is_valid(field) {
            continue;
        }
        let (name, values, _) = FIELDS[at];
        let last = ["59", "59", "23", "31", "12", "SAT"][at];
        let with_range = field.replacen('/', &format!("-{last}/"), 1);
        let fix = if is_valid(&with_range) {
            format!("a step needs a range, so write `{with_range}`")
        } else {
            format!("use {values}, `*`, a list `a,b`, an ascending range `a-b` or a step `*/n`")
        };
        return format!("has the invalid {name} `{field}`: {fix}");
    }
    format!("is invalid ({error}): {FORMAT}")
}

/// `*/90` in the minute field parses, but fires every 60 minutes.
fn check_steps(fields: &[&str]) -> Result<(), String> {
    for (field, (name, _, count)) in fields.iter().rev().zip(FIELDS.iter().rev()) {
        let mut steps = field.split(',').filter_map(|part| part.split_once('/')?.1.parse().ok());
        if let Some(step) = steps.find(|step: &u16| step > count) {
            return Err(format!(
                "has a step of {step}, but the {name} field restarts after {count} values: use a \
                 smaller step, or `every` for an interval"
            ));
        }
    }
    Ok(())
}

/// Seconds and `?` come from Quartz, where Sunday is 1 instead of 0.
fn check_weekday_names(field: &str) -> Result<(), String> {
    let days = field.split(',').filter_map(|part| part.split(['#', '/']).next());
    let mut days = days.flat_map(|range| range.split('-'));
    match days.find_map(|day| day.trim_matches(['+', 'L']).parse::<usize>().ok()) {
        // Quartz has no weekday 0.
        None | Some(0) => Ok(()),
        Some(number) => Err(format!(
            "has the weekday {number}, which is {} in Quartz and {} in crontab: write weekdays by \
             name",
            WEEKDAYS[(number - 1) % 7],
            WEEKDAYS[number % 7]
        )),
    }
}

/// Looks the name up in the system's zone database, and then in the bundled one.
pub(crate) fn zone(name: &str) -> Result<TimeZone, String> {
    zone_in(jiff::tz::db(), name)
}

pub(crate) fn zone_in(system: &TimeZoneDatabase, name: &str) -> Result<TimeZone, String> {
    const FIX: &str = "use an IANA name, such as \"America/New_York\" or \"UTC\"";
    if name.len() > MAX_ZONE_BYTES {
        return Err(format!("`tz` has {} bytes: {FIX}", name.len()));
    }
    let is_one_of = |names: &[&str]| names.iter().any(|other| name.eq_ignore_ascii_case(other));
    if is_one_of(&["local", "localtime", "posixrules"]) {
        return Err(format!("`tz` ({name:?}) can differ between replicas: {FIX}"));
    }
    if is_one_of(&["EST", "MST"]) {
        return Err(format!("`tz` ({name:?}) ignores daylight saving time: {FIX}"));
    }
    let bundled = TimeZoneDatabase::bundled();
    let found = system.get(name).or_else(|_| bundled.get(name));
    found.ok().filter(|zone| !zone.is_unknown()).ok_or_else(|| {
        let city = |name: &str| {
            name.trim().rsplit('/').next().unwrap_or_default().replace(' ', "_").to_lowercase()
        };
        let wanted = city(name);
        let fix = match bundled.available().find(|other| city(other.as_str()) == wanted) {
            Some(meant) => format!("write {:?}", meant.as_str()),
            None => FIX.to_owned(),
        };
        format!("`tz` ({name:?}) is not a known time zone: {fix}")
    })
}
