//! The text form of the option `starts`.

/// Returns the date and time as `2027-03-01T00:00:00`, and the UTC offset in seconds if the text
/// has one.
pub fn start_time(text: &str) -> Result<(String, Option<i64>), String> {
    parse(text.trim()).ok_or_else(|| {
        let text: String = text.chars().take(60).collect();
        if crate::is_quoted(&text) {
            return format!("`starts` ({text:?}) {}", crate::QUOTED);
        }
        format!(
            "`starts` ({text:?}) is not a time from 1970 to 4999: write \"2027-03-01\", \
             \"2027-03-01T06:00\" or \"2027-03-01T06:00:00Z\""
        )
    })
}

fn parse(text: &str) -> Option<(String, Option<i64>)> {
    let (date, time) = text.split_once(['T', 't', ' ']).unwrap_or((text, "00:00"));
    let (time, zone) = time.split_at(time.find(['Z', 'z', '+', '-', ' ']).unwrap_or(time.len()));
    let (time, fraction) = time.split_once('.').unwrap_or((time, "0"));
    let (year, date) = date.split_once('-')?;
    let year: i64 = year.parse().ok().filter(|year| (1970..5000).contains(year))?;
    let [month, day] = fields(date, '-')?[..] else { return None };
    let (hour, minute, second) = match fields(time, ':')?[..] {
        [hour, minute] => (hour, minute, 0),
        [hour, minute, second] => (hour, minute, second),
        _ => return None,
    };
    let is_leap = year % 4 == 0 && (year % 100 != 0 || year % 400 == 0);
    let days = [31, 28 + i64::from(is_leap), 31, 30, 31, 30, 31, 31, 30, 31, 30, 31];
    let days = *days.get(usize::try_from(month - 1).ok()?)?;
    let is_valid = (1..=days).contains(&day) && hour < 24 && minute < 60 && second < 60;
    let offset = match zone.trim_start() {
        "" => None,
        "Z" | "z" | "UTC" => Some(0),
        zone => Some(offset(zone)?),
    };
    let local = format!("{year}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}");
    (is_valid && fraction.bytes().all(|byte| byte.is_ascii_digit())).then_some((local, offset))
}

fn offset(zone: &str) -> Option<i64> {
    let sign = if zone.starts_with('-') { -1 } else { 1 };
    match fields(zone.strip_prefix(['+', '-'])?, ':')?[..] {
        [hours @ ..24] => Some(sign * hours * 3600),
        [hours @ ..24, minutes @ ..60] => Some(sign * (hours * 3600 + minutes * 60)),
        _ => None,
    }
}

/// Numbers of two digits.
fn fields(text: &str, separator: char) -> Option<Vec<i64>> {
    let is_field = |field: &&str| field.len() == 2 && field.bytes().all(|it| it.is_ascii_digit());
    text.split(separator).map(|field| Some(field).filter(is_field)?.parse().ok()).collect()
}
