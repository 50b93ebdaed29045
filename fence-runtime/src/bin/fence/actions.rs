//! The commands that change a lease or its jobs.

use std::io::{self, IsTerminal, Write};

use fence_runtime::{
    LeaseName, Revocation,
    admin::{Health, LeaseReport, Request, StatusQuery, UnfinishedQuery},
};
use serde_json::json;

use crate::{
    args::{Action, JobTarget, RevokeArgs, Target},
    database::{AnyAdmin, call},
    exit::{Exit, Result},
    output::{Report, count, log},
    suggest::unknown_lease,
};

pub(crate) async fn run(admin: &AnyAdmin, action: &Action) -> Result<Report> {
    let Target { lease, reason, yes } = match action {
        Action::Pause(target) | Action::Resume(target) => target,
        Action::Trigger(job) | Action::Retire(job) => &job.target,
        Action::Rerun { job, .. } | Action::Dismiss { job, .. } => &job.target,
        Action::Revoke(revoke) | Action::RaiseFloor { revoke, .. } => &revoke.target,
    };
    let name = &LeaseName::new(lease.clone())?;
    let before = call!(admin, lease(name))?;
    if before.is_none() && !matches!(action, Action::RaiseFloor { create: true, .. }) {
        let mut failure = unknown_lease(admin, lease).await;
        if matches!(action, Action::RaiseFloor { .. }) {
            failure.message += " If a restore has lost it, add --create.";
        }
        return Err(failure);
    }
    let is_recorded = call!(admin, status(&StatusQuery::new().limit(1)))?.has_schedules;
    let row = before.as_ref().and_then(|report| report.lease.as_ref());
    let holder = row.filter(|row| row.remaining.is_some()).map(|row| row.holder.as_str());
    if !yes && let Some(effect) = effect(action, lease, holder) {
        confirm(&effect).await?;
    }

    let done = |result: &str, line| Report::new([line], json!({"lease": lease, "result": result}));
    let report = match action {
        Action::Pause(_) => {
            call!(admin, pause(name, reason))?;
            let run =
                holder.map(|it| format!(" The run on {it} continues; `fence revoke` ends it."));
            done("paused", format!("Paused {lease}.{}", run.unwrap_or_default()))
        }
        Action::Resume(_) if row.is_none_or(|row| row.paused.is_none()) => {
            done("unchanged", format!("{lease} is not paused."))
        }
        Action::Resume(_) => {
            call!(admin, resume(name, reason))?;
            done("resumed", format!("Resumed {lease}."))
        }
        Action::Trigger(JobTarget { job, .. }) => {
            requested(&call!(admin, trigger(name, job.as_deref(), reason))?, before.as_ref())
        }
        Action::Rerun { job: JobTarget { job, .. }, key } => {
            requested(&call!(admin, rerun(name, job.as_deref(), key, reason))?, before.as_ref())
        }
        Action::Dismiss { job: JobTarget { job, .. }, key } => {
            let units = call!(admin, dismiss(name, job.as_deref(), key.as_deref(), reason))?;
            let line = format!("Dismissed {} of work of {lease}.", count(units as usize, "unit"));
            Report::new([line], json!({ "lease": lease, "result": "dismissed", "count": units }))
        }
        Action::Revoke(RevokeArgs { wait, .. }) => {
            revoked(lease, call!(admin, revoke(name, *wait, reason))?)
        }
        Action::RaiseFloor { revoke: RevokeArgs { wait, .. }, floor, .. } => {
            revoked(lease, call!(admin, create_with_floor(name, *floor, *wait, reason))?)
        }
        Action::Retire(JobTarget { job, .. }) => {
            call!(admin, retire(name, job.as_deref(), reason))?;
            if is_recorded
                && call!(admin, unfinished(&UnfinishedQuery::new().lease(name)))?.total > 0
            {
                log("warning: required work stays unfinished until you run `fence dismiss`");
            }
            let mut jobs = call!(admin, lease(name))?.into_iter().flat_map(|after| after.jobs);
            if jobs.any(|it| it.next_run.is_some() && job.as_ref().is_none_or(|job| *job == it.job))
            {
                let rest = "Its schedule is still monitored; repeat the command to retire that too";
                done("dismissed", format!("Dismissed the given-up work of {lease}. {rest}."))
            } else {
                let jobs = job.as_deref().unwrap_or("the jobs");
                done("retired", format!("Retired {jobs} of {lease}."))
            }
        }
    };
    if !is_recorded {
        log("warning: there is no history table to record this in: run `fence migrate`");
    }
    Ok(report)
}

/// What to confirm, if the action cannot be undone.
fn effect(action: &Action, lease: &str, holder: Option<&str>) -> Option<String> {
    let held = holder.map_or("No run holds it".into(), |it| format!("The run on {it} loses it"));
    match action {
        Action::Rerun { key, .. } => {
            Some(format!("This runs {key} of {lease} again, even if it has succeeded."))
        }
        Action::Dismiss { key, .. } => {
            let work = key.as_deref().unwrap_or("all unfinished work");
            Some(format!("This closes {work} of {lease} without running it."))
        }
        Action::Revoke(_) => Some(format!("This revokes {lease}. {held}.")),
        Action::RaiseFloor { floor, .. } => {
            Some(format!("This revokes {lease} and raises its token to at least {floor}. {held}."))
        }
        _ => None,
    }
}

async fn confirm(effect: &str) -> Result<()> {
    log(effect);
    if !io::stdin().is_terminal() || !io::stderr().is_terminal() {
        let message = "nothing was changed, because there is no terminal to confirm on: add --yes";
        return Err(Exit::NotConfirmed.because(message));
    }
    let _ = write!(io::stderr(), "Continue? [y/N] ");
    match tokio::task::spawn_blocking(|| io::stdin().lines().next()).await {
        Ok(Some(Ok(line))) if matches!(&*line.trim().to_lowercase(), "y" | "yes") => Ok(()),
        _ => Err(Exit::NotConfirmed.because("not confirmed; nothing was changed")),
    }
}

fn requested(request: &Request, before: Option<&LeaseReport>) -> Report {
    let Request { lease, job, kind, work_key, .. } = request;
    if before.and_then(|it| it.lease.as_ref()).is_some_and(|it| it.paused.is_some()) {
        log("warning: the lease is paused, so the request waits for `fence resume`");
    } else if before.is_some_and(|it| it.health == Health::Overdue) {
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
