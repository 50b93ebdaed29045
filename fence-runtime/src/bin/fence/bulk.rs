//! `retry` and `dismiss`.

use fence_runtime::admin::{Obstacle, Selector, UnfinishedQuery, UnfinishedSummary, WorkAction};
use jiff::tz::TimeZone;
use serde_json::json;

use crate::{
    action_args::{RetryArgs, Selection, WorkSelection},
    actions::WHO_STARTS,
    advice::advise,
    conflicts,
    database::{AnyAdmin, call},
    exit::{Exit, Result},
    output::{self, Report, log, units},
    prompt::{Progress, confirm},
    suggest::{known_job, known_lease, known_prefix, known_work},
    unfinished::{self, advice, narrow},
    wait::wait,
};

/// How many rows the confirmation shows.
pub(crate) const PREVIEW: usize = 10;

/// An unknown name is an error.
pub(crate) async fn select(admin: &AnyAdmin, args: &Selection) -> Result<Selector> {
    let mut selector = Selector::all();
    if let Some(lease) = &args.lease {
        selector = selector.lease(&known_lease(admin, lease).await?.0);
    }
    if let Some(job) = &args.job {
        selector = selector.job(known_job(admin, job).await?);
    }
    if let Some(prefix) = &args.prefix {
        selector = selector.prefix(known_prefix(admin, prefix).await?);
    }
    Ok(selector)
}

/// Shows the selected work, and returns it with the lines that were shown. The inner error is the
/// report of a command that ends here.
async fn preview(
    admin: &AnyAdmin,
    selector: &Selector,
    WorkSelection { selection, filter, .. }: &WorkSelection,
    zone: &TimeZone,
) -> Result<std::result::Result<(UnfinishedSummary, Vec<String>), Report>> {
    let (mut report, summary) = unfinished::list(admin, selector, PREVIEW, zone).await?;
    if summary.total == 0 {
        known_work(admin, selector, filter).await?;
    }
    if selection.dry_run {
        report.json["result"] = json!("dry_run");
        return Ok(Err(report));
    }
    report.lines.iter().for_each(|line| log(line));
    Ok(Ok((summary, report.lines)))
}

pub(crate) async fn retry(admin: &AnyAdmin, args: &RetryArgs, zone: &TimeZone) -> Result<Report> {
    let WorkSelection { selection, filter, .. } = &args.work;
    let listed = narrow(admin, select(admin, selection).await?, filter, zone).await?;
    let names_one_unit = selection.lease.is_some() && filter.key.is_some();
    let selector = &if names_one_unit { listed.clone().with_dismissed() } else { listed.clone() };
    let mut allows_run = false;
    // More work may be listed while the operator reads.
    let (total, shown) = loop {
        let (summary, shown) = match preview(admin, selector, &args.work, zone).await? {
            Ok(previewed) => previewed,
            Err(report) => return Ok(report),
        };
        let total = summary.total;
        if total > 0 {
            note_other_names(admin, selector, selection).await?;
        }
        if names_one_unit && count(admin, &listed).await? < total {
            log("note: that work is waiting, dismissed or cancelled. Committed steps are skipped");
            allows_run = summary.obstacles.contains_key(&Obstacle::Once);
        }
        if total == 0 || selection.yes {
            break (total, shown);
        }
        confirm(&format!("This retries {}.", units(total))).await?;
        if count(admin, selector).await? <= total {
            break (total, shown);
        }
        log("warning: more work has become unfinished meanwhile");
    };
    let (reason, mut retried) = (selection.reason.as_deref().unwrap_or(""), Default::default());
    if total > 0 {
        let mut progress = Progress::new("requesting", total);
        retried = call!(admin, retry(selector, reason, |done| progress.set(done)))?;
    } else {
        advise(admin, WorkAction::Retry, selector, selection.lease.as_deref()).await;
    }
    let mut lines = vec![match (total, retried.already_pending) {
        (0, _) => "Nothing was requested.".to_owned(),
        _ if allows_run => {
            let key = filter.key.as_deref().unwrap_or_default();
            format!("The service's next `run` can start {key}.")
        }
        (_, 0) => format!("Requested a retry of {}.", units(retried.requested)),
        (_, more) => format!("Requested a retry of {}; {more} had one.", units(retried.requested)),
    }];
    lines.extend(advice(&retried.obstacles).filter(|line| !shown.contains(line)));
    let mut json = json!(retried);
    json["result"] = json!("requested");
    let stored = retried.requested + retried.already_pending;
    if !args.wait {
        let paused = retried.obstacles.get(&Obstacle::Paused).copied().unwrap_or(0);
        if stored > paused {
            lines.push(format!("{WHO_STARTS} `fence jobs` shows how many are pending."));
            warn_if_late(admin, selector).await;
        }
        return Ok(Report::new(lines, json));
    }
    lines.iter().for_each(|line| log(line));
    let pending = wait(admin, selector, stored, args.timeout).await?;
    let (mut report, left) = unfinished::list(admin, selector, PREVIEW, zone).await?;
    if report.lines == shown {
        let unchanged = format!("Still unfinished: {}.", units(left.total));
        report.lines = Vec::from_iter((left.total > 0).then_some(unchanged));
    } else if left.total > pending && stored > 0 && !names_one_unit {
        let note = "Work that became unfinished during the wait was not retried. If an error is \
                    from before your fix, repeat this command.";
        report.lines.push(note.to_owned());
    }
    let repeated = Vec::from_iter(advice(&retried.obstacles));
    report.lines.retain(|line| !repeated.contains(line));
    if pending > 0 {
        report.lines.push(format!("Retries that are still pending: {pending}."));
    }
    let mut is_left = left.total > 0;
    // Work that was only waiting is not listed, also while it runs or if no scheduler has it.
    if let Some(key) = filter.key.as_ref().filter(|_| names_one_unit && total > 0 && !is_left) {
        is_left = !call!(admin, open_work(&listed.clone().key(key)))?.is_empty();
        report.lines.extend(is_left.then(|| format!("{key} is not done yet.")));
    }
    json["result"] = json!(if is_left { "unfinished" } else { "succeeded" });
    (json["unfinished"], json["pending"]) = (json!(left.total), json!(pending));
    json["errors"] = json!(left.errors);
    Ok(Report::new(report.lines, json).exit_if(is_left, Exit::CheckFailed))
}

async fn count(admin: &AnyAdmin, selector: &Selector) -> Result<u64> {
    Ok(call!(admin, unfinished(&UnfinishedQuery::from(selector.clone()).limit(1)))?.total)
}

/// `--job` also selects by a former name, but the job runs under its latest one.
async fn note_other_names(admin: &AnyAdmin, selector: &Selector, args: &Selection) -> Result<()> {
    let Some(given) = &args.job else { return Ok(()) };
    for it in call!(admin, jobs(selector))?.jobs {
        // Dismissed work, which needs a lease, is not counted as unfinished.
        let has_work = it.unfinished > 0 || args.lease.is_some();
        if let Some(job) = it.job.filter(|job| has_work && job != given) {
            log(&format!("note: the job that will run is {job}, which has replaced {given}"));
        }
    }
    Ok(())
}

async fn warn_if_late(admin: &AnyAdmin, selector: &Selector) {
    if call!(admin, jobs(selector)).is_ok_and(|page| page.jobs.iter().any(|job| job.late > 0)) {
        log("warning: the job is overdue; check that a replica is running");
    }
}

pub(crate) async fn dismiss(
    admin: &AnyAdmin,
    args: &WorkSelection,
    work_key: Option<&str>,
    zone: &TimeZone,
) -> Result<Report> {
    let WorkSelection { selection, filter, .. } = args;
    let Selection { lease, job, reason, yes, .. } = selection;
    let selector = match lease {
        Some(lease) => {
            let (name, _) = &known_lease(admin, lease).await?;
            call!(admin, select_unfinished(name, job.as_deref(), work_key))?
        }
        None => select(admin, selection).await?,
    };
    let selector = narrow(admin, selector, filter, zone).await?;
    let has_no_key = work_key.is_none() && filter.key.is_none() && filter.at.is_none();
    let UnfinishedSummary { total, now, .. } = match preview(admin, &selector, args, zone).await? {
        Ok((summary, _)) => summary,
        Err(mut report) => {
            if has_no_key && report.json["total"] == 0 {
                report.lines.extend(conflicts::preview(admin, &selector).await?);
            }
            return Ok(report);
        }
    };
    if total > 0 && !yes {
        let steps = "Steps that it has committed stay committed, and their records are kept.";
        confirm(&format!("This closes {} without running it. {steps}", units(total))).await?;
    }
    let mut conflicts = 0;
    if total == 0 && has_no_key {
        conflicts = conflicts::dismiss(admin, &selector, selection).await?;
    }
    if total == 0 && conflicts == 0 {
        advise(admin, WorkAction::Dismiss, &selector, lease.as_deref()).await;
    }
    let (shown, reason) = (&selector.as_of(now), reason.as_deref().unwrap_or(""));
    let mut progress = Progress::new("dismissing", total);
    let count = call!(admin, dismiss_selected(shown, reason, |done| progress.set(done)))?;
    if count < total {
        progress.log("warning: some work is running or has changed: see `fence unfinished`");
    }
    let of = lease.as_ref().or(job.as_ref()).map(|name| format!(" of {name}")).unwrap_or_default();
    let json = json!({ "lease": lease, "job": job, "result": "dismissed", "count": count });
    let what = if conflicts > 0 { output::count(conflicts, "conflict") } else { units(count) };
    let line = format!("Dismissed {what}{of}.");
    Ok(Report::new([line], json).exit_if(count < total, Exit::CheckFailed))
}
