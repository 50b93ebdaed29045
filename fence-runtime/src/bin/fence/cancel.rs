//! `cancel`.

use std::time::SystemTime;

use fence_runtime::{
    ErrorKind, LeaseName,
    admin::{CancelOutcome, Cancellation, OpenWork, WorkAction},
};
use jiff::tz::TimeZone;
use serde_json::json;

use crate::{
    action_args::{CancelArgs, Selection},
    advice::advise,
    bulk::{PREVIEW, select},
    database::AnyAdmin,
    exit::{Exit, Failure, Result},
    output::{Report, log, table, units},
    prompt::confirm,
    suggest::known_work,
    time::Clock,
    unfinished::narrow,
};

const EFFECT: &str = "A run of it is revoked, and steps that it has committed stay committed.";
const UNKNOWN: &str = "For `once` work that has not started, or runs without a stored row, give \
                       its LEASE and KEY with --job and --force.";

pub(crate) async fn run(admin: &AnyAdmin, args: &CancelArgs, zone: &TimeZone) -> Result<Report> {
    let CancelArgs { work, work_key, wait, force } = args;
    let Selection { lease, job, reason, yes, dry_run, .. } = &work.selection;
    let reason = reason.as_deref().unwrap_or("");
    if let (true, Some(lease), Some(job), Some(key)) = (*force, lease, job, work_key) {
        let name = &LeaseName::new(lease.clone())?;
        if !yes {
            confirm(&format!("This cancels {key} on {lease}, whether or not it exists. {EFFECT}"))
                .await?;
        }
        return report(admin.cancel_unknown_work(name, job, key, *wait, reason).await);
    }
    let hint = |mut failure: Failure| {
        if failure.exit == Exit::Usage && work_key.is_some() {
            failure.message =
                format!("{}. {UNKNOWN}", failure.message.trim_end_matches(['.', '?']));
        }
        failure
    };
    let selector = select(admin, &work.selection).await.map_err(hint)?;
    let selector = narrow(admin, selector, &work.filter, zone).await?;
    let unit = work_key.as_ref().map(|key| selector.clone().key(key));
    let mut open = admin.open_work(unit.as_ref().unwrap_or(&selector)).await?;
    if open.is_empty() && work_key.is_none() {
        known_work(admin, &selector, &work.filter).await?;
        advise(admin, WorkAction::Cancel, &selector, work.selection.lease.as_deref()).await;
    }
    if let Some(prefix) = work_key.as_ref().filter(|key| open.is_empty() && !key.is_empty()) {
        // `payout:1` does not mean `payout:12`.
        open = admin.open_work(&selector.key_prefix(prefix)).await?;
        open.retain(|it| it.period_end.is_some());
        if let [first, _, ..] = &open[..] {
            let key = &first.work_key;
            return Err(Exit::Usage
                .because(format!("{prefix:?} is ambiguous: give a full key, such as {key}")));
        }
    }
    if *dry_run {
        let json = json!({ "result": "dry_run", "total": open.len(), "work": open });
        return Ok(Report::new(preview(&open, zone), json));
    }
    if let Some(unit) = unit.filter(|_| open.is_empty()) {
        if admin.knows_work(&unit).await? {
            advise(admin, WorkAction::Cancel, &unit, work.selection.lease.as_deref()).await;
        }
        // It reports whether the work is done or unknown.
        return report(admin.cancel(&unit, *wait, reason).await).map_err(hint);
    }
    preview(&open, zone).iter().for_each(|line| log(line));
    if !open.is_empty() && !yes {
        confirm(&format!("This stops {} for good. {EFFECT}", units(open.len() as u64))).await?;
    }
    report(admin.cancel_work(&open, *wait, reason).await)
}

fn preview(open: &[OpenWork], zone: &TimeZone) -> Vec<String> {
    if open.is_empty() {
        return vec![
            "No due or running work matches. It may be done, or in `fence unfinished`.".into(),
            "For a due period that no replica has seen yet, give its LEASE.".into(),
            UNKNOWN.into(),
        ];
    }
    let clock = Clock { now: SystemTime::now(), zone };
    let header = ["LEASE", "JOB", "WORK KEY", "PERIOD", "RUNNING", "TRIES", "LAST ERROR"];
    let rows = open.iter().take(PREVIEW).map(|it| {
        let period = it.period_start.zip(it.period_end);
        [
            it.lease.clone(),
            it.job.clone(),
            it.work_key.clone(),
            period.map_or("-".into(), |(start, end)| clock.range(start, end)),
            if it.running { "yes" } else { "no" }.to_owned(),
            it.attempts.to_string(),
            it.last_error.clone().unwrap_or("-".into()),
        ]
    });
    let mut lines = table([header.map(String::from)].into_iter().chain(rows));
    lines.extend((open.len() > PREVIEW).then(|| format!("… {} in all.", units(open.len() as u64))));
    lines
}

fn report(result: std::result::Result<Vec<Cancellation>, fence_runtime::Error>) -> Result<Report> {
    let all = match result {
        Err(error) if error.kind() == ErrorKind::Unknown => {
            let json = json!({ "result": "draining", "lease": error.lease() });
            return Ok(Report { exit: Exit::Draining, ..Report::new([error.to_string()], json) });
        }
        result => result?,
    };
    let with = |outcome| all.iter().filter(move |it| it.outcome == outcome);
    let [revoked, completed] =
        [CancelOutcome::Revoked, CancelOutcome::Completed].map(|it| with(it).count());
    let count = all.iter().filter(|it| it.has_changed).count();
    let mut lines = vec![match revoked {
        0 if count == 0 && all.len() > completed => {
            "Nothing changed: that work was already cancelled, or has ended meanwhile.".into()
        }
        0 if count == 0 => "Nothing changed: no selected work is waiting or running.".into(),
        0 => format!("Cancelled {}; none was running.", units(count as u64)),
        _ => format!("Cancelled {}, and revoked the runs of {revoked}.", units(count as u64)),
    }];
    let late = with(CancelOutcome::Completed);
    lines.extend(late.map(|it| format!("Too late: {} on {} is done.", it.work_key, it.lease)));
    let result = if count > 0 { "cancelled" } else { "unchanged" };
    let json = json!({ "result": result, "count": count, "work": all });
    Ok(Report::new(lines, json).exit_if(completed > 0, Exit::CheckFailed))
}
