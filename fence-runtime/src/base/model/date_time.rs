//! Converts between seconds since 1970 and the `2027-03-28T02:30:00` of work keys. It does not use
//! jiff, because `every` needs no optional dependency.

pub(super) const DAY: i64 = 24 * 60 * 60;

/// Days from 1970-01-01 to the first of the month.
fn first_of(year: i64, month: usize) -> i64 {
    const DAYS_BEFORE: [i64; 12] = [0, 31, 59, 90, 120, 151, 181, 212, 243, 273, 304, 334];
    let leap_days_through = |year: i64| year / 4 - year / 100 + year / 400;
    let leap_days = leap_days_through(year - i64::from(month <= 2)) - leap_days_through(1969);
    (year - 1970) * 365 + leap_days + DAYS_BEFORE[month - 1]
}

/// `None` outside the years 1 to 9999.
pub(super) fn format(seconds: i64, suffix: &str) -> Option<String> {
    let (days, time) = (seconds.div_euclid(DAY), seconds.rem_euclid(DAY));
    if !(first_of(1, 1)..first_of(10_000, 1)).contains(&days) {
        return None;
    }
    let year = (1..=1972 + days / 365).rfind(|year| first_of(*year, 1) <= days)?;
    let month = (1..=12).rfind(|month| first_of(year, *month) <= days)?;
    let day = days - first_of(year, month) + 1;
    let (hour, minute, second) = (time / 3600, time / 60 % 60, time % 60);
    Some(format!("{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}{suffix}"))
}

/// Accepts only what [`format`] writes.
pub(super) fn parse(text: &str) -> Option<i64> {
    let mut parts = text.split(['-', 'T', ':']);
    let mut next = || parts.next()?.parse::<u16>().ok().map(i64::from);
    let (year, month) = (next()?, next().filter(|month| (1..=12).contains(month))?);
    let days = first_of(year, month as usize) + next()? - 1;
    let seconds = days * DAY + next()? * 3600 + next()? * 60 + next()?;
    (format(seconds, "")? == text).then_some(seconds)
}
