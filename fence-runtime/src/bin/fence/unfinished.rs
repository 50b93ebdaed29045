//! `unfinished`.

use std::collections::BTreeMap;

use fence_runtime::admin::{
    Obstacle, Selector, StatusQuery, UnfinishedCause, UnfinishedQuery, UnfinishedSummary,
    UnfinishedWork,
};
use jiff::tz::TimeZone;
use serde_json::json;

use crate::{
    args::{UnfinishedArgs, WorkFilter},
    database::AnyAdmin,
    exit::{Exit, Result},
    output::{Report, table, units},
    suggest::{known_prefix, known_work, lease_or_job},
    time::Clock,
};

/// How many groups of errors the text shows.
const ERRORS: usize = 10;

pub(crate) async fn run(admin: &AnyAdmin, args: UnfinishedArgs, zone: &TimeZone) -> Result<Report> {
    let admin = &admin.with_grace_period(args.grace);
    let (search, job) = lease_or_job(admin, args.lease.as_deref(), args.job.as_deref()).await?;
    let mut selector = job.into_iter().fold(Selector::all().search(search), Selector::job);
    if let Some(prefix) = &args.prefix {
        selector = selector.prefix(known_prefix(admin, prefix).await?);
    }
    let selector = narrow(admin, selector, &args.filter, zone).await?;
    let (mut report, summary) = list(admin, &selector, args.limit.get(), zone).await?;
    if summary.total == 0 {
        known_work(admin, &selector, &args.filter).await?;
    } else {
        let more = if report.json["more"] == true { " Use --all to list the rest." } else { "" };
        // The lines above have said what to do about work that a retry would not start.
        let next = match summary.obstacles.values().sum::<u64>() < summary.total {
            true => "Run it with `fence retry`, or close it with `fence dismiss`.",
            false => "To close it without running it, use `fence dismiss`.",
        };
        report.lines.push(format!("{next}{more}"));
    }
    Ok(report)
}

pub(crate) async fn narrow(
    admin: &AnyAdmin,
    selector: Selector,
    WorkFilter { key, at }: &WorkFilter,
    zone: &TimeZone,
) -> Result<Selector> {
    if key.as_deref() == Some("") {
        return Err(Exit::Usage.because("--key is empty: give the start of a work key, or omit it"));
    }
    let selector = match key {
        // `payout:1` does not mean `payout:12` too.
        Some(key) if !is_date(key) && admin.knows_work(&selector.clone().key(key)).await? => {
            selector.key(key)
        }
        Some(prefix) => selector.key_prefix(prefix),
        None => selector,
    };
    let Some(time) = at else { return Ok(selector) };
    let now = admin.status(&StatusQuery::new().limit(1)).await?.now;
    Ok(selector.at(Clock { now, zone }.parse_time(time)?))
}

/// From a month up to a minute, such as `2026-12-01`. That selects periods, even if other work has
/// exactly that key.
fn is_date(key: &str) -> bool {
    let shape = key.replace(|c: char| c.is_ascii_digit(), "0");
    shape.starts_with("0000-00") && "0000-00-00T00:00".starts_with(&shape)
}

/// The first rows, and then the errors of all.
pub(crate) async fn list(
    admin: &AnyAdmin,
    selector: &Selector,
    limit: usize,
    zone: &TimeZone,
) -> Result<(Report, UnfinishedSummary)> {
    let summary = admin.unfinished_summary(selector).await?;
    let UnfinishedSummary { now, total, failing, errors, obstacles, .. } = &summary;
    let mut query = UnfinishedQuery::from(selector.clone()).known_total(*total);
    let mut work = Vec::new();
    let has_more = loop {
        query = query.limit(limit - work.len());
        let page = admin.unfinished(&query).await?;
        work.extend(page.work);
        match page.next {
            Some(next) if work.len() < limit => query = query.after(next),
            next => break next.is_some(),
        }
    };
    let mut lines = vec!["No work is unfinished.".to_owned()];
    if *total == 0 {
        // The wrong month must not read as an all-clear.
        let all = UnfinishedQuery::from(selector.clone().any_work()).limit(1);
        if let others @ 1.. = admin.unfinished(&all).await?.total {
            let others = format!("Unfinished with another key or time: {}.", units(others));
            lines = vec![format!("No unfinished work matches. {others}")];
        }
    }
    if *total > 0 {
        let header = ["LEASE", "JOB", "WORK KEY", "PERIOD", "CAUSE", "TRIES", "LAST ERROR"];
        let rows = work.iter().map(|it| row(it, &Clock { now: *now, zone }));
        lines = table([header.map(String::from)].into_iter().chain(rows));
        lines.extend(has_more.then(|| "…".to_owned()));
        lines.extend([String::new(), heading(&summary)]);
        lines.extend(groups(&summary));
        lines.extend(advice(obstacles));
    }
    let json = json!({
        "total": total, "failing": failing, "work": work, "more": has_more, "errors": errors,
        "obstacles": obstacles,
    });
    Ok((Report::new(lines, json), summary))
}

/// A line for each reason why no scheduler would run a retry.
pub(crate) fn advice(obstacles: &BTreeMap<Obstacle, u64>) -> impl Iterator<Item = String> {
    obstacles.iter().map(|(it, count)| format!("{} {}.", units(*count), it.advice()))
}

fn heading(UnfinishedSummary { total, failing, errors, .. }: &UnfinishedSummary) -> String {
    let is_waiting = errors.iter().all(|it| it.cause == UnfinishedCause::Waiting);
    match total - failing {
        0 => format!("{} failing:", units(*failing)),
        others if *failing > 0 => format!("{} unfinished, and {failing} failing:", units(others)),
        others if is_waiting => format!("{} waiting:", units(others)),
        others => format!("{} unfinished:", units(others)),
    }
}

fn groups(UnfinishedSummary { total, errors, .. }: &UnfinishedSummary) -> Vec<String> {
    let shown = &errors[..errors.len().min(ERRORS)];
    let rest: u64 = errors[shown.len()..].iter().map(|it| it.count).sum();
    let ungrouped = total.saturating_sub(errors.iter().map(|it| it.count).sum());
    let rows = shown.iter().map(|it| {
        let similar = if it.varies { " (and similar)" } else { "" };
        (it.count, it.cause.as_str(), it.error.clone().unwrap_or_default() + similar)
    });
    let rows = rows.chain((rest > 0).then(|| (rest, "others", String::new())));
    let note = "not examined; perhaps with these errors".to_owned();
    let rows = rows.chain((ungrouped > 0).then_some((ungrouped, "more", note)));
    table(rows.map(|(count, cause, error)| [format!("{count:>7}"), cause.to_owned(), error]))
}

fn row(work: &UnfinishedWork, clock: &Clock<'_>) -> [String; 7] {
    let UnfinishedWork { work_key, last_key, count, .. } = work;
    let period = work.period_start.zip(work.period_end);
    [
        work.lease.clone(),
        work.job.clone(),
        match count {
            1 => work_key.clone(),
            _ => format!("{work_key} to {last_key} ({count})"),
        },
        period.map_or("-".into(), |(start, end)| clock.range(start, end)),
        work.cause.to_string(),
        work.attempts.to_string(),
        work.last_error.clone().unwrap_or("-".into()),
    ]
}
