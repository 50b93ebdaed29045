//! `cron`: shows what an expression means. It needs no database.

use fence_runtime::CronSchedule;
use jiff::{Timestamp, tz::TimeZone};
use serde_json::json;

use crate::{args::CronArgs, exit::Result, output::Report};

/// The parser of `--tz`. It prefers the rules that jobs use, and also takes names that they reject.
pub(crate) fn parse_zone(name: &str) -> std::result::Result<TimeZone, fence_runtime::Error> {
    let zone = CronSchedule::parse("@daily", name).map(|it| it.time_zone().clone());
    zone.or_else(|error| TimeZone::get(name).map_err(|_| error))
}

pub(crate) fn run(
    CronArgs { expression, count, after }: CronArgs,
    zone: &TimeZone,
) -> Result<Report> {
    let schedule = CronSchedule::parse(&expression, zone.iana_name().unwrap_or_default())?;
    let times = schedule.after(after.unwrap_or_else(Timestamp::now));
    let times = Vec::from_iter(times.take(count.into()));
    let mut lines = vec![schedule.to_string(), schedule.describe(), String::new()];
    lines.extend(times.iter().map(|time| time.strftime("%a %F %T %:z").to_string()));
    let next = Vec::from_iter(times.iter().map(|time| time.strftime("%FT%T%:z").to_string()));
    let json = json!({ "schedule": lines[0], "description": lines[1], "next": next });
    Ok(Report::new(lines, json))
}
