//! Parses and shows times, relative to the database's clock.

use std::time::{Duration, SystemTime};

use jiff::{
    Span, SpanRelativeTo, Timestamp, ZonedDateTime,
    civil::{Date, DateTime},
    tz::TimeZone,
};

use crate::exit::{Exit, Result};

/// Not the parser of `fence-syntax`, which rejects an age of more than 365 days, such as `730d`.
pub(crate) fn parse_duration(text: &str) -> std::result::Result<Duration, &'static str> {
    let span = text.parse::<Span>().ok();
    let length = span.and_then(|it| it.to_duration(SpanRelativeTo::days_are_24_hours()).ok());
    length.and_then(|it| it.try_into().ok()).ok_or("use a duration such as 30s, 5m, 12h or 7d")
}

/// The two largest units, such as `2h 5m`.
pub(crate) fn duration(length: Duration) -> String {
    let seconds = length.as_secs();
    let ((large, unit), (small, small_unit)) = match seconds {
        0 => return format!("{}ms", length.as_millis()),
        1..60 => return format!("{seconds}s"),
        60..3600 => ((seconds / 60, 'm'), (seconds % 60, 's')),
        3600..86_400 => ((seconds / 3600, 'h'), (seconds / 60 % 60, 'm')),
        _ => ((seconds / 86_400, 'd'), (seconds / 3600 % 24, 'h')),
    };
    if small == 0 { format!("{large}{unit}") } else { format!("{large}{unit} {small}{small_unit}") }
}

pub(crate) struct Clock<'a> {
    pub(crate) now: SystemTime,
    pub(crate) zone: &'a TimeZone,
}

impl Clock<'_> {
    pub(crate) fn relative(&self, time: SystemTime) -> String {
        match self.now.duration_since(time).map_err(|ahead| ahead.duration()) {
            Ok(gap) | Err(gap) if gap.as_secs() == 0 => "now".to_owned(),
            Ok(age) => format!("{} ago", duration(age)),
            Err(wait) => format!("in {}", duration(wait)),
        }
    }

    /// For a run that has not started yet.
    pub(crate) fn due(&self, time: SystemTime) -> String {
        let relative = self.relative(time);
        if time < self.now { format!("due {relative}") } else { relative }
    }

    pub(crate) fn absolute(&self, time: SystemTime) -> String {
        self.format(time, "%a %F %T %Z")
    }

    pub(crate) fn range(&self, start: SystemTime, end: SystemTime) -> String {
        format!("{} to {}", self.format(start, "%F %T"), self.format(end, "%F %T %Z"))
    }

    fn format(&self, time: SystemTime, format: &str) -> String {
        let Ok(time) = Timestamp::try_from(time) else { return "out of range".to_owned() };
        ZonedDateTime::new(time, self.zone.clone()).strftime(format).to_string()
    }

    pub(crate) fn both(&self, time: SystemTime) -> String {
        format!("{} ({})", self.relative(time), self.absolute(time))
    }

    /// The start of a day and of the next.
    pub(crate) fn parse_day(&self, text: &str) -> Result<(SystemTime, SystemTime)> {
        let day = self.named_day(text).or_else(|| text.parse().ok()).or_else(|| {
            Some(self.zone.to_datetime(self.as_printed(text)?.try_into().ok()?).date())
        });
        let bounds =
            |day: Date| self.local(day.into()).zip(self.local(day.tomorrow().ok()?.into()));
        day.and_then(bounds).ok_or_else(|| {
            let fix = "use today, yesterday, a weekday, or a date such as 2027-03-02";
            Exit::Usage.because(format!("{text:?} is not a day: {fix}"))
        })
    }

    pub(crate) fn parse_time(&self, text: &str) -> Result<SystemTime> {
        let exact = text.parse::<Timestamp>().ok().and_then(|it| it.try_into().ok());
        let local = || self.named_day(text).map(DateTime::from).or_else(|| text.parse().ok());
        let age = || match text.trim_end_matches(" ago") {
            "now" => Some(self.now),
            age => self.now.checked_sub(parse_duration(age).ok()?),
        };
        let time = exact.or_else(|| self.local(local()?)).or_else(age);
        time.or_else(|| self.as_printed(text)).ok_or_else(|| {
            let fix =
                "use yesterday, a weekday, 2027-03-02, 2027-03-02T14:00, or an age such as 12h";
            Exit::Usage.because(format!("{text:?} is not a time: {fix}"))
        })
    }

    /// The inverse of [`absolute`](Self::absolute), with or without its weekday and its zone.
    fn as_printed(&self, text: &str) -> Option<SystemTime> {
        let words =
            Vec::from_iter(text.split_whitespace().skip_while(|it| self.named_day(it).is_some()));
        let time: DateTime = words.get(..2)?.join("T").parse().ok()?;
        let zone = match words[2..] {
            [] => return self.local(time),
            ["UTC"] => &TimeZone::UTC,
            [_] => self.zone,
            _ => return None,
        };
        // The abbreviation decides in a repeated hour.
        let readings = zone.to_ambiguous_timestamp(time);
        let mut readings = [readings.earlier(), readings.later()].into_iter().flatten();
        let has_name = |it: &Timestamp| {
            ZonedDateTime::new(*it, zone.clone()).strftime("%Z").to_string() == words[2]
        };
        readings.find(has_name)?.try_into().ok()
    }

    /// A weekday means the latest one, including today.
    fn named_day(&self, text: &str) -> Option<Date> {
        let today = self.zone.to_datetime(self.now.try_into().ok()?).date();
        let mut week = std::iter::successors(Some(today), |day| day.yesterday().ok()).take(7);
        match text.to_ascii_lowercase().as_str() {
            "today" => week.next(),
            "yesterday" => week.nth(1),
            name if name.len() < 3 => None,
            name => {
                week.find(|day| day.strftime("%A").to_string().to_lowercase().starts_with(name))
            }
        }
    }

    fn local(&self, time: DateTime) -> Option<SystemTime> {
        self.zone.to_timestamp(time).ok().and_then(|it| it.try_into().ok())
    }
}
