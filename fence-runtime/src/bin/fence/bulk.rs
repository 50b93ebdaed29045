//! `dismiss`, and the selection and preview that it shares with `retry`.

use fence_runtime::admin::{Selector, UnfinishedSummary, WorkAction};
use jiff::tz::TimeZone;
use serde_json::json;

use crate::{
    action_args::{Selection, WorkSelection},
    advice::advise,
    conflicts,
    database::AnyAdmin,
    exit::{Exit, Result},
    output::{self, Report, log, units},
    prompt::{Progress, confirm},
    suggest::{known_job, known_lease, known_prefix, known_work},
    unfinished::{self, narrow},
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
pub(crate) async fn preview(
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
            admin.select_unfinished(name, job.as_deref(), work_key).await?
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
    let count = admin.dismiss_selected(shown, reason, |done| progress.set(done)).await?;
    if count < total {
        progress.log("warning: some work is running or has changed: see `fence unfinished`");
    }
    let of = lease.as_ref().or(job.as_ref()).map(|name| format!(" of {name}")).unwrap_or_default();
    let result = if count > 0 || conflicts > 0 { "dismissed" } else { "unchanged" };
    let json = json!({ "lease": lease, "job": job, "result": result, "count": count });
    let what = if conflicts > 0 { output::count(conflicts, "conflict") } else { units(count) };
    let line = match (count, conflicts, total) {
        (0, 0, 0) => format!("Nothing changed: no selected work{of} is unfinished."),
        (0, 0, _) => "Nothing changed: that work is running, or is no longer unfinished.".into(),
        _ => format!("Dismissed {what}{of}."),
    };
    Ok(Report::new([line], json).exit_if(count < total, Exit::CheckFailed))
}
