//! Validates cron expressions.
//!
//! What croner rejects but has one meaning is rewritten. That form is stored, and older releases
//! can read it, except for `L-n`.

use croner::{Cron, CronError};
use jiff::{
    civil::{DateTime, date},
    tz::TimeZoneDatabase,
};

const MAX_EXPRESSION_BYTES: usize = 200;
/// More would leave February.
const MAX_DAYS_EARLY: u8 = 27;
const FORMAT: &str = "write `minute hour day month weekday`, such as \"30 2 * * MON-FRI\"";
const WEEKDAYS: [&str; 7] = ["SUN", "MON", "TUE", "WED", "THU", "FRI", "SAT"];
const MONTHS: [&str; 12] =
    ["JAN", "FEB", "MAR", "APR", "MAY", "JUN", "JUL", "AUG", "SEP", "OCT", "NOV", "DEC"];
/// Each field's name, its values in words, its first value, and how many there are.
const FIELDS: [(&str, &str, u16, u16); 6] = [
    ("second", "0-59", 0, 60),
    ("minute", "0-59", 0, 60),
    ("hour", "0-23", 0, 24),
    ("day", "1-31 or L", 1, 31),
    ("month", "1-12 or JAN-DEC", 1, 12),
    ("weekday", "MON-SUN", 0, 7),
];
const DAY: usize = 3;
const MONTH: usize = 4;
const WEEKDAY: usize = 5;
/// croner searches up to the year 5000. The years from here on have every date on every weekday.
const LAST_CYCLE: DateTime = date(4970, 1, 1).at(0, 0, 0, 0);

/// The canonical text, its pattern, and the `n` of `L-n`: by how many days the pattern is late.
pub type Expression = (String, Cron, u8);

/// The error is a message.
pub fn expression(text: &str) -> Result<Expression, String> {
    if text.len() > MAX_EXPRESSION_BYTES {
        return Err(format!(
            "`cron` has {} bytes: shorten it to {MAX_EXPRESSION_BYTES} with ranges or steps",
            text.len()
        ));
    }
    let upper = text.to_ascii_uppercase();
    parse(&upper)
        .map_err(|mistake| format!("`cron` ({text:?}) {}", stray_text(&upper).unwrap_or(&mistake)))
}

fn parse(text: &str) -> Result<Expression, String> {
    let fields: Vec<&str> = text.split_whitespace().collect();
    if let Some(c) = fields.concat().chars().find(|c| !c.is_ascii_graphic()) {
        return Err(format!("contains the character {c:?}: {FORMAT}"));
    }
    let is_zone = |field: &&str| TimeZoneDatabase::bundled().get(field).is_ok();
    if text.contains("TZ=") || fields.last().is_some_and(is_zone) {
        return Err("contains a time zone: move it to `tz`".into());
    }
    let typed = match fields[..] {
        [first, ..] if first.starts_with('@') => return nickname(text),
        // Without seconds, as in EventBridge.
        [_, _, "?", _, _, year] | [_, _, _, _, "?", year] => without_year(&fields, year)?,
        [_, _, _, _, _] | [_, _, _, _, _, _] => &fields,
        [_, _, _, _, _, _, year] => without_year(&fields, year)?,
        [word] if nickname(&format!("@{word}")).is_ok() => {
            return Err(format!("lacks its `@`: write \"@{}\"", word.to_ascii_lowercase()));
        }
        [_] => return Err(format!("has 1 field: {FORMAT}")),
        _ => return Err(format!("has {} fields: {FORMAT}", fields.len())),
    };
    let (day, weekday) = (typed.len() - 3, typed.len() - 1);
    let mut rewritten = Vec::from_iter(typed.iter().map(|field| (*field).to_owned()));
    if fields.len() > 5 || typed[day] == "?" {
        rewritten[weekday] = named_weekdays(typed)?;
    }
    let early = days_early(typed[day], typed[weekday])?;
    if early.is_some() {
        rewritten[day] = "L".into();
    }
    for (at, field) in (FIELDS.len() - typed.len()..).zip(&mut rewritten) {
        *field = rewrite(at, field)?;
    }
    let cron: Cron = rewritten.join(" ").parse().map_err(|it| invalid_field(&rewritten, &it))?;
    check_steps(&rewritten)?;
    if !is_any(typed[day]) && !is_any(typed[weekday]) && !typed[weekday].starts_with('+') {
        return Err(both_or_either(typed, &cron));
    }
    if cron.find_next_occurrence(&LAST_CYCLE, true).is_err() {
        return Err("never fires, because no date matches: change the day (`L` is the last day \
                    of a month)"
            .into());
    }
    if let Some(days @ 1..) = early {
        rewritten[day] = format!("L-{days}");
    }
    match rewritten.join(" ") {
        text if text.len() <= MAX_EXPRESSION_BYTES => Ok((text, cron, early.unwrap_or(0))),
        _ => Err(format!("has more than {MAX_EXPRESSION_BYTES} bytes once its ranges are split")),
    }
}

/// What is left from a crontab line or from EventBridge, and would be taken for a field.
fn stray_text(text: &str) -> Option<&'static str> {
    let is_path = |field: &str| {
        field.strip_prefix('/').is_some_and(|it| it.starts_with(|c: char| c.is_ascii_alphabetic()))
    };
    text.split_whitespace().find_map(|field| match field {
        _ if crate::is_quoted(field) => Some(crate::QUOTED),
        _ if field.starts_with("CRON(") => Some("is inside `cron(…)`: write only the fields"),
        _ if field.starts_with('#') => Some("has a comment: remove it"),
        _ if is_path(field) => Some("has a command: write only the fields"),
        _ if field.ends_with(',') => {
            Some("has a field that ends with a comma: write lists without spaces, such as `1,15`")
        }
        _ => None,
    })
}

/// The two jobs for "either" never fire on the same day.
fn both_or_either(fields: &[&str], cron: &Cron) -> String {
    let (day, weekday, days) = (fields.len() - 3, fields.len() - 1, &cron.pattern.days);
    let both = with(fields, weekday, &format!("+{}", fields[weekday]));
    let others = Vec::from_iter((1..=31).filter(|day| !days.values().contains(day)));
    let ranges = others.chunk_by(|a, b| a + 1 == *b).map(|days| match days {
        [first, .., last] => format!("{first}-{last}"),
        _ => days[0].to_string(),
    });
    let either = match Vec::from_iter(ranges).join(",") {
        others if others.is_empty() || days.has_modifiers() => {
            "use two jobs that never coincide".to_owned()
        }
        others => format!(
            "use two jobs, `{}` and `{}`",
            with(fields, weekday, "*"),
            with(&Vec::from_iter(both.split(' ')), day, &others)
        ),
    };
    format!(
        "sets both the day and the weekday. To require both, write `{both}`; for either, \
         {either}. Each job's periods cover all time, so both would count every row: see \"Count \
         each row once\" in `fence_runtime::manual::schedules`"
    )
}

fn is_any(field: &str) -> bool {
    matches!(field, "*" | "?")
}

/// The expression with one field replaced.
fn with(fields: &[&str], at: usize, field: &str) -> String {
    [&fields[..at], &[field], &fields[at + 1..]].concat().join(" ")
}

/// Parses one field, among others that match everything.
fn alone(at: usize, field: &str) -> Option<Cron> {
    with(&["*"; FIELDS.len()], at, field).parse().ok()
}

fn without_year<'f>(fields: &'f [&'f str], year: &str) -> Result<&'f [&'f str], String> {
    match year {
        "*" => Ok(&fields[..fields.len() - 1]),
        _ => Err(format!(
            "ends with the year `{year}`, but only `*` is supported: use `starts`, or `once` work"
        )),
    }
}

fn days_early(day: &str, weekday: &str) -> Result<Option<u8>, String> {
    let days = day.strip_prefix("L-").and_then(|days| days.parse().ok());
    match days.filter(|days| *days <= MAX_DAYS_EARLY && is_any(weekday)) {
        None if day.contains("L-") => Err(format!(
            "has the day `{day}`: `L-n` takes up to {MAX_DAYS_EARLY} days, and no other day, `W` \
             or weekday"
        )),
        days => Ok(days),
    }
}

/// Leaves every part that croner accepts as it is.
fn rewrite(at: usize, field: &str) -> Result<String, String> {
    let (sign, list) = field.split_at(usize::from(at == WEEKDAY && field.starts_with('+')));
    let parts = list.split(',').map(|part| match alone(at, part) {
        Some(_) => Ok(part.to_owned()),
        None => rewrite_part(at, part).unwrap_or_else(|| Ok(part.to_owned())),
    });
    Ok(format!("{sign}{}", parts.collect::<Result<Vec<_>, _>>()?.join(",")))
}

/// For a step without a range, and a range that wraps around. `None` for any other mistake.
fn rewrite_part(at: usize, part: &str) -> Option<Result<String, String>> {
    let ((name, _, first, count), (range, step)) =
        (FIELDS[at], part.split_once('/').unwrap_or((part, "1")));
    if part.contains('+') {
        return None;
    }
    if range == "H" || range.starts_with("H(") {
        return Some(Err(format!(
            "has `H`, with which Jenkins derives a {name} from the job's name: choose a value"
        )));
    }
    let (last, step) = (first + count - 1, step.parse::<u16>().ok().filter(|step| *step > 0)?);
    let names: &[&str] = if at == MONTH {
        &MONTHS
    } else if at == WEEKDAY {
        &WEEKDAYS
    } else {
        &[]
    };
    let value = |text: &str| {
        let named = (first..).zip(names).find(|(_, name)| **name == text).map(|it| it.0);
        let number = named.or_else(|| text.parse().ok())?;
        if at == WEEKDAY && number == 7 {
            Some(0)
        } else {
            (first..=last).contains(&number).then_some(number)
        }
    };
    let text = |value: u16| {
        names.get(usize::from(value - first)).map_or(value.to_string(), |it| (*it).to_owned())
    };
    let Some((from, to)) = range.split_once('-') else {
        part.find('/')?;
        let from = if range.is_empty() { first } else { value(range)? };
        let rest = format!("{}-{}/{step}", text(from), text(last));
        return Some(match at == WEEKDAY && from > 0 && (7 - from) % step == 0 {
            true => Err(ambiguous_weekday_step(from, step, part)),
            false if at == WEEKDAY && range == "7" => return None,
            false => Ok(rest),
        });
    };
    let (from, to) = (value(from)?, value(to)?);
    if step > count {
        return None;
    }
    if from > to && step == 1 {
        let span = |a, b| if a == b { text(a) } else { format!("{}-{}", text(a), text(b)) };
        return Some(Ok(format!("{},{}", span(from, last), span(first, to))));
    }
    if from > to && at == DAY {
        return Some(Err(format!("has `{part}`, a step over the end of a month: list the days")));
    }
    let values = (from..=if from > to { to + count } else { to }).step_by(step.into());
    Some(Ok(Vec::from_iter(values.map(|it| text(first + (it - first) % count))).join(",")))
}

/// The error for a step such as `MON/2`, which is often meant as "every second Monday".
fn ambiguous_weekday_step(weekday: u16, step: u16, typed: &str) -> String {
    let name = WEEKDAYS[usize::from(weekday)];
    let message = format!(
        "has the weekday `{typed}`, which may include Sunday: write `{name}-SUN/{step}` or \
         `{name}-SAT/{step}`"
    );
    if step == 1 {
        return message;
    }
    // The periods of `every` count from a Thursday.
    let offset = match (weekday + 3) % 7 {
        0 => String::new(),
        days => format!(", offset = \"{days}d\""),
    };
    format!(
        "{message}. Both run every week; for one run in {step} weeks, use \
         `every = \"{step}w\"{offset}` (at 00:00 UTC)"
    )
}

fn nickname(text: &str) -> Result<Expression, String> {
    let cron: Cron = text.parse().map_err(|_| {
        "is unknown: use @hourly, @daily, @weekly, @monthly or @yearly, or `every` for an interval"
    })?;
    Ok((cron.as_str().to_owned(), cron, 0))
}

/// croner's errors do not name the field, so this parses each field alone.
fn invalid_field(fields: &[String], error: &CronError) -> String {
    let mut fields = (FIELDS.len() - fields.len()..).zip(fields);
    if let Some((at, field)) = fields.find(|(at, field)| alone(*at, field).is_none()) {
        let (name, values, ..) = FIELDS[at];
        return format!(
            "has the invalid {name} `{field}`: use {values}, `*`, a list `a,b`, a range `a-b` or \
             a step `*/n`"
        );
    }
    format!("is invalid ({error}): {FORMAT}")
}

/// `*/90` in the minute field parses, but fires every 60 minutes.
fn check_steps(fields: &[String]) -> Result<(), String> {
    for (field, (name, _, _, count)) in fields.iter().rev().zip(FIELDS.iter().rev()) {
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

/// Seconds, years and `?` come from Quartz, where Sunday is 1 instead of 0. Returns the weekday
/// field, unless its numbers have two readings.
fn named_weekdays(fields: &[&str]) -> Result<String, String> {
    let (at, field) = (fields.len() - 1, fields[fields.len() - 1]);
    let Some(crontab) = reading(field, 0, "SUN") else { return Ok(field.to_owned()) };
    // Quartz has no weekday 0. A field that starts with it has always been stored as it is.
    let Some(quartz) = reading(field, 1, "SAT") else {
        let days = field.split(',').filter_map(|part| part.split(['#', '/']).next());
        let mut days = days.flat_map(|range| range.split('-'));
        let first = days.find_map(|day| day.trim_matches(['+', 'L']).parse::<u8>().ok());
        let is_kept = first == Some(0) && alone(WEEKDAY, field).is_some();
        return Ok(if is_kept { field.to_owned() } else { crontab });
    };
    let days = |field: &str| {
        let days = alone(WEEKDAY, &rewrite(WEEKDAY, field).ok()?)?.pattern.days_of_week;
        (!days.has_modifiers()).then(|| days.values())
    };
    if quartz == crontab || days(&quartz).is_some_and(|it| Some(it) == days(&crontab)) {
        return Ok(quartz);
    }
    Err(format!(
        "has weekday numbers, which Quartz and crontab count differently: write `{}` for Quartz, \
         or `{}` for crontab and Spring",
        with(fields, at, &quartz),
        with(fields, at, &crontab)
    ))
}

/// The field with names, if Sunday has the number `sunday` and the week ends with `last`. `None` if
/// a number is out of range.
fn reading(field: &str, sunday: usize, last: &str) -> Option<String> {
    let (sign, list) = field.split_at(usize::from(field.starts_with('+')));
    let part = |part: &str| {
        let (range, rest) = part.split_at(part.find(['#', '/']).unwrap_or(part.len()));
        let (range, rest) = match range.strip_suffix('L').filter(|it| it.parse::<u8>().is_ok()) {
            Some(day) => (day, format!("#L{rest}")),
            None => (range, rest.to_owned()),
        };
        let days = range.split('-').map(|day| match day.parse::<usize>() {
            Ok(number) => (sunday..=7).contains(&number).then(|| WEEKDAYS[(number - sunday) % 7]),
            Err(_) => Some(day),
        });
        let mut days = days.collect::<Option<Vec<_>>>()?;
        days.extend((range.parse::<u8>().is_ok() && rest.starts_with('/')).then_some(last));
        if let ("0" | "0-7" | "SUN-7", [_, to]) = (range, &mut days[..]) {
            *to = "SAT";
        }
        Some(days.join("-") + &rest)
    };
    Some(format!("{sign}{}", list.split(',').map(part).collect::<Option<Vec<_>>>()?.join(",")))
}
