//! The commands that act on one lease only.

use fence_runtime::{
    LeaseName, Revocation,
    admin::{Health, LeaseReport, PastOccurrence, Request, StatusQuery},
};
use jiff::tz::TimeZone;
use serde_json::json;

use crate::{
    action_args::{Action, JobTarget, RevokeArgs, Target},
    database::{AnyAdmin, call},
    exit::{Exit, Result},
    output::{Report, log, table},
    prompt::confirm,
    suggest::{known_lease, unknown_lease},
    time::Clock,
};

pub(crate) async fn run(admin: &AnyAdmin, action: &Action, zone: &TimeZone) -> Result<Report> {
    let report = match action {
        Action::Trigger(JobTarget { target, job }) => {
            let (name, before) = &known_lease(admin, &target.lease).await?;
            requested(&call!(admin, trigger(name, job.as_deref(), &target.reason))?, before)
        }
        Action::Rerun { job, key } => rerun(admin, job, key, zone).await?,
        Action::Revoke(RevokeArgs { target: Target { lease, reason, yes }, wait }) => {
            let (name, before) = &known_lease(admin, lease).await?;
            if !yes {
                confirm(&format!("This revokes {lease}. {}.", loser(Some(before)))).await?;
            }
            revoked(lease, call!(admin, revoke(name, *wait, reason))?)
        }
        Action::RaiseFloor { revoke: RevokeArgs { target, wait }, floor, create } => {
            let Target { lease, reason, yes } = target;
            let name = &LeaseName::new(lease.clone())?;
            let before = call!(admin, lease(name))?;
            if before.is_none() && !create {
                let mut failure = unknown_lease(admin, lease).await;
                failure.message += " If a restore has lost it, add --create.";
                return Err(failure);
            }
            if !yes {
                let effect =
                    format!("This revokes {lease} and raises its token to at least {floor}");
                confirm(&format!("{effect}. {}.", loser(before.as_ref()))).await?;
            }
            revoked(lease, call!(admin, create_with_floor(name, *floor, *wait, reason))?)
        }
    };
    Ok(recorded(admin, report).await)
}

/// Warns if the action that led to this report is not in the history.
pub(crate) async fn recorded(admin: &AnyAdmin, report: Report) -> Report {
    if call!(admin, status(&StatusQuery::new().limit(1))).is_ok_and(|page| !page.has_schedules) {
        log("warning: there is no history table to record this in: run `fence migrate`");
    }
    report
}

pub(crate) fn holder(report: &LeaseReport) -> Option<&str> {
    report.lease.as_ref().filter(|row| row.remaining.is_some()).map(|row| row.holder.as_str())
}

fn loser(report: Option<&LeaseReport>) -> String {
    let holder = report.and_then(holder);
    holder.map_or("No run holds it".into(), |it| format!("The run on {it} loses it"))
}

async fn rerun(admin: &AnyAdmin, job: &JobTarget, key: &str, zone: &TimeZone) -> Result<Report> {
    let JobTarget { target: Target { lease, reason, yes }, job } = job;
    let (name, before) = &known_lease(admin, lease).await?;
    let found = call!(admin, occurrence(name, job.as_deref(), key))?;
    let PastOccurrence { job, work_key, period_start, period_end, last_outcome, .. } = &found;
    let period = Clock { now: before.now, zone }.range(*period_start, *period_end);
    let fields = [("Work key", work_key), ("Period", &period), ("Last outcome", last_outcome)];
    table(fields.map(|(label, value)| [label.to_owned(), value.clone()]))
        .iter()
        .for_each(|it| log(it));
    if found.has_succeeded {
        log("warning: it had succeeded, so a rerun repeats its effects. `fence retry` never does");
    }
    if !yes {
        confirm(&format!("This runs {job} on {lease} again for that period.")).await?;
    }
    let mut report = requested(&call!(admin, rerun(name, Some(job), work_key, reason))?, before);
    report.json["occurrence"] = json!(found);
    Ok(report)
}

fn requested(request: &Request, before: &LeaseReport) -> Report {
    let Request { lease, job, kind, work_key, .. } = request;
    let mut schedules = before.jobs.iter().filter(|it| it.job == *job && it.schedule.is_some());
    if before.lease.as_ref().is_some_and(|it| it.paused.is_some()) {
        log("warning: the lease is paused, so the request waits for `fence resume`");
    } else if let Some(obstacle) = schedules.find_map(|it| it.obstacle) {
        log(&format!("warning: the request {}", obstacle.advice()));
    } else if before.health == Health::Overdue {
        log("warning: the lease is overdue; check that a replica is running");
    }
    let lines = [
        format!("Requested a {kind} of {job} on {lease}, with work key {work_key}."),
        "A replica's scheduler starts it. `fence history` shows the result.".to_owned(),
    ];
    Report::new(lines, json!({ "lease": lease, "result": "requested", "request": request }))
}

fn revoked(lease: &str, revocation: Revocation) -> Report {
    if let Revocation::Complete { fence_token } = revocation {
        let line = format!("Revoked {lease}. Its token is now {fence_token}.");
        let json = json!({ "lease": lease, "result": "revoked", "fence_token": fence_token });
        return Report::new([line], json);
    }
    let line = format!(
        "The holder of {lease} cannot begin a transaction, but an open one may still commit. The \
         token is not raised yet: repeat the command."
    );
    let json = json!({ "lease": lease, "result": "draining" });
    Report { exit: Exit::Draining, ..Report::new([line], json) }
}
