//! `unfinished`.

use fence_runtime::admin::{StatusQuery, UnfinishedQuery, UnfinishedWork};
use jiff::tz::TimeZone;
use serde_json::json;

use crate::{
    args::UnfinishedArgs,
    database::{AnyAdmin, call, each},
    exit::Result,
    output::{Report, count, table},
    suggest::unknown_lease,
    time::Clock,
};

pub(crate) async fn run(admin: &AnyAdmin, args: UnfinishedArgs, zone: &TimeZone) -> Result<Report> {
    let admin = &each!(map admin, it => it.with_grace_period(args.grace));
    let search = args.lease.as_deref().unwrap_or_default();
    if !search.is_empty()
        && call!(admin, status(&StatusQuery::new().search(search).limit(1)))?.leases.is_empty()
    {
        return Err(unknown_lease(admin, search).await);
    }
    let mut query =
        args.job.iter().fold(UnfinishedQuery::new().search(search), UnfinishedQuery::job);
    let (mut work, limit) = (Vec::new(), args.limit.get());
    let (total, now, has_more) = loop {
        query = query.limit(limit - work.len());
        let page = call!(admin, unfinished(&query))?;
        work.extend(page.work);
        match page.next {
            Some(next) if work.len() < limit => query = query.after(next),
            next => break (page.total, page.now, next.is_some()),
        }
    };
    let mut lines = vec!["No work is unfinished.".to_owned()];
    if !work.is_empty() {
        let header = ["LEASE", "JOB", "WORK KEY", "PERIOD", "CAUSE", "TRIES", "LAST ERROR"];
        let rows = work.iter().map(|it| row(it, &Clock { now, zone }));
        lines = table([header.map(String::from)].into_iter().chain(rows));
        let more = if has_more { " Use --all to list the rest." } else { "" };
        lines.extend([
            String::new(),
            format!("{} of work unfinished.{more}", count(total as usize, "unit")),
            "Run a period with `fence rerun LEASE KEY`, or close it with `fence dismiss`.".into(),
        ]);
    }
    Ok(Report::new(lines, json!({ "total": total, "work": work, "more": has_more })))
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
