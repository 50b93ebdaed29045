//! Parses durations: `30s`, `1h 30min`, `1.5 hours`, `PT30S`, `01:30:00`.
//!
//! Input with two possible meanings is an error. Errors state the rule and never guess a corrected
//! duration, because users paste such hints without checking them.

use std::{fmt, time::Duration};

const SECOND: u64 = 1_000;
const MINUTE: u64 = 60 * SECOND;
const HOUR: u64 = 60 * MINUTE;
const DAY: u64 = 24 * HOUR;
const WEEK: u64 = 7 * DAY;

/// Longer than any useful setting, and short enough that no sum of durations and times in the
/// runtime overflows.
const LONGEST: u64 = 365 * DAY;

/// The units that messages recommend.
pub const UNITS: &str = "`ms`, `s`, `min`, `h`, `d` or `w`";

/// The meaning of `03:00`.
#[derive(Clone, Copy, PartialEq)]
pub enum ShortClock {
    /// Three hours or three minutes.
    Ambiguous,
    /// Three hours.
    HoursAndMinutes,
}

/// Why a text is not a duration.
enum Invalid {
    Syntax,
    Negative,
    Quoted,
    NoUnit,
    UnknownUnit(String),
    MonthsOrMinutes,
    CalendarUnit,
    UnitOrder,
    Comma,
    InnerFraction,
    TooPrecise,
    TooLong,
    Iso,
    Clock,
    AmbiguousClock,
}

/// A number as it was written, and the length of its unit in milliseconds.
type Term<'a> = (&'a str, u64);

/// The error is a message. Callers put the option's name in front of it.
pub fn parse(text: &str, short_clock: ShortClock) -> Result<Duration, String> {
    total(text.trim(), short_clock).map_err(|mistake| mistake.to_string())
}

fn total(text: &str, short_clock: ShortClock) -> Result<Duration, Invalid> {
    let terms = if text.starts_with(['-', '−']) {
        return Err(Invalid::Negative);
    } else if crate::is_quoted(text) {
        return Err(Invalid::Quoted);
    } else if text.contains(':') {
        clock(text, short_clock)?
    } else if let Some(rest) = text.strip_prefix(['P', 'p']) {
        iso_8601(rest)?
    } else {
        terms(text, named_unit)?
    };
    sum(&terms).map(Duration::from_millis)
}

/// Splits `1h 30min` into terms. `unit` gets the name of a unit and the length of the previous one.
fn terms(
    mut text: &str,
    unit: impl Fn(&str, Option<u64>) -> Result<u64, Invalid>,
) -> Result<Vec<Term<'_>>, Invalid> {
    let mut terms: Vec<Term<'_>> = Vec::new();
    while !text.is_empty() {
        let (number, rest) = split_while(text, |c| c.is_ascii_digit() || "._,".contains(c));
        let (name, rest) = split_while(rest.trim_start(), char::is_alphabetic);
        if is_calendar_unit(name) {
            return Err(Invalid::CalendarUnit);
        } else if !number.contains(|c: char| c.is_ascii_digit()) {
            return Err(Invalid::Syntax);
        } else if number.contains(',') {
            return Err(Invalid::Comma);
        } else if name.is_empty() {
            return Err(if rest.is_empty() { Invalid::NoUnit } else { Invalid::Syntax });
        }
        terms.push((number, unit(name, terms.last().map(|(_, unit)| *unit))?));
        let rest = rest.strip_prefix(", ").unwrap_or(rest).trim_start();
        text = rest.strip_prefix("and ").unwrap_or(rest).trim_start();
    }
    Ok(terms)
}

fn split_while(text: &str, matches: impl Fn(char) -> bool) -> (&str, &str) {
    text.split_at(text.find(|c| !matches(c)).unwrap_or(text.len()))
}

fn is_calendar_unit(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    let stem = name.strip_suffix("ly").or_else(|| name.strip_suffix('s')).unwrap_or(&name);
    matches!(stem, "mo" | "mon" | "mth" | "month" | "quarter" | "y" | "yr" | "year" | "annual")
}

fn named_unit(name: &str, previous: Option<u64>) -> Result<u64, Invalid> {
    // In `1H30M` it can only be minutes.
    if name == "M" && previous != Some(HOUR) {
        return Err(Invalid::MonthsOrMinutes);
    }
    match name.to_ascii_lowercase().as_str() {
        "ms" | "msec" | "msecs" | "millis" | "millisecond" | "milliseconds" => Ok(1),
        "s" | "sec" | "secs" | "second" | "seconds" => Ok(SECOND),
        "m" | "min" | "mins" | "minute" | "minutes" => Ok(MINUTE),
        "h" | "hr" | "hrs" | "hour" | "hours" => Ok(HOUR),
        "d" | "day" | "days" => Ok(DAY),
        "w" | "wk" | "wks" | "week" | "weeks" => Ok(WEEK),
        _ => Err(Invalid::UnknownUnit(name.to_owned())),
    }
}

/// The part of `P1DT12H` after the `P`.
fn iso_8601(text: &str) -> Result<Vec<Term<'_>>, Invalid> {
    let (date, time) = match text.split_once(['T', 't']) {
        Some((_, "")) => return Err(Invalid::Iso),
        parts => parts.unwrap_or((text, "")),
    };
    let date = terms(date, |name, _| match name {
        "M" | "m" => Err(Invalid::CalendarUnit),
        "W" | "w" => Ok(WEEK),
        "D" | "d" => Ok(DAY),
        _ => Err(Invalid::Iso),
    })?;
    let time = terms(time, |name, _| match name {
        "H" | "h" => Ok(HOUR),
        "M" | "m" => Ok(MINUTE),
        "S" | "s" => Ok(SECOND),
        _ => Err(Invalid::Iso),
    })?;
    Ok([date, time].concat())
}

/// `HH:MM:SS` or `HH:MM`.
fn clock(text: &str, short_clock: ShortClock) -> Result<Vec<Term<'_>>, Invalid> {
    let fields: Vec<&str> = text.split(':').collect();
    let is_valid = fields.len() <= 3
        && fields.iter().all(|field| is_digits(field))
        && fields.iter().skip(1).all(|field| field.len() == 2 && *field < "60");
    if !is_valid {
        Err(Invalid::Clock)
    } else if fields.len() == 2 && short_clock == ShortClock::Ambiguous {
        Err(Invalid::AmbiguousClock)
    } else {
        Ok(fields.into_iter().zip([HOUR, MINUTE, SECOND]).collect())
    }
}

fn is_digits(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

fn sum(terms: &[Term<'_>]) -> Result<u64, Invalid> {
    let (_, leading) = terms.split_last().ok_or(Invalid::Syntax)?;
    // The `m` of `1m15d` is probably a month.
    if !terms.is_sorted_by(|(_, first), (_, second)| first > second) {
        return Err(Invalid::UnitOrder);
    }
    if leading.iter().any(|(number, _)| number.contains('.')) {
        return Err(Invalid::InnerFraction);
    }
    let total = terms.iter().try_fold(0, |total, term| Ok(millis(*term)?.saturating_add(total)))?;
    if total > LONGEST { Err(Invalid::TooLong) } else { Ok(total) }
}

/// Uses integers, so that nothing is rounded. Saturates at `u64::MAX`.
fn millis((number, unit): Term<'_>) -> Result<u64, Invalid> {
    let number = format!("0{}", number.replace('_', ""));
    let (whole, fraction) = number.split_once('.').unwrap_or((&number, "0"));
    if !is_digits(fraction) {
        return Err(Invalid::Syntax);
    }
    let fraction = fraction.bytes().try_rfold(0, |carry, digit| {
        let tenths = u64::from(digit - b'0') * unit + carry;
        if tenths.is_multiple_of(10) { Ok(tenths / 10) } else { Err(Invalid::TooPrecise) }
    })?;
    Ok(whole.parse().unwrap_or(u64::MAX).saturating_mul(unit).saturating_add(fraction))
}

impl fmt::Display for Invalid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const MONTHLY: &str = "for monthly work, use `cron = \"@monthly\"` or `once = \"{month}\"`";
        match self {
            Self::Syntax => write!(f, "is not a duration: write a number followed by {UNITS}"),
            Self::Quoted => f.write_str(crate::QUOTED),
            Self::Negative => f.write_str("cannot be negative"),
            Self::NoUnit => write!(f, "has a number without a unit: add {UNITS}"),
            Self::UnknownUnit(name) => write!(f, "has the unknown unit `{name}`: use {UNITS}"),
            Self::MonthsOrMinutes => write!(
                f,
                "is ambiguous: `M` can mean months or minutes. Months vary in length and are not \
                 supported; {MONTHLY}. The unit for minutes is `min`"
            ),
            Self::CalendarUnit => {
                write!(f, "cannot use months or years, which vary in length; {MONTHLY}")
            }
            Self::UnitOrder => f.write_str(
                "has units that repeat or are out of order: write each once, largest first \
                 (`m` means minutes, not months)",
            ),
            Self::Comma => f.write_str(
                "has an ambiguous comma in a number: use `.` for decimals and `_` to group digits",
            ),
            Self::InnerFraction => f.write_str("can have decimals only in its last number"),
            Self::TooPrecise => f.write_str("must be a whole number of milliseconds"),
            Self::TooLong => f.write_str("must be at most 365 days"),
            Self::Iso => f.write_str("is not a valid ISO 8601 duration: use the form `PnDTnHnMnS`"),
            Self::Clock => f.write_str(
                "is not a valid time: write `HH:MM:SS`, without AM, PM or a time zone (periods \
                 are in UTC)",
            ),
            Self::AmbiguousClock => f.write_str(
                "is ambiguous: it can mean `HH:MM` or `MM:SS`. Use units, or write `HH:MM:SS`",
            ),
        }
    }
}

/// Displays a duration in a syntax that [`parse`] reads.
pub struct DisplayDuration(pub Duration);

impl fmt::Display for DisplayDuration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut rest = u64::try_from(self.0.as_millis()).unwrap_or(u64::MAX);
        if rest == 0 {
            return f.write_str("0s");
        }
        // No days: `24h` is what most people write.
        for (unit, millis) in [("h", HOUR), ("m", MINUTE), ("s", SECOND), ("ms", 1)] {
            if rest >= millis {
                write!(f, "{}{unit}", rest / millis)?;
                rest %= millis;
            }
        }
        Ok(())
    }
}
