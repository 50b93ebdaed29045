//! Performs an action that a visitor has confirmed.

use std::time::Duration;

use self::Effect::{Changed, Unchanged};
use super::link::{Action, Notice};
use crate::{
    admin::{
        Admin, CancelOutcome, LeaseReport, Request, Retried, Revocation, Selector, WorkAction,
        shown::OUTDATED,
    },
    base::{
        error::{Error, ErrorKind},
        model::lease::LeaseName,
        text::sentence,
    },
};

/// How long a revocation waits for open fenced transactions.
const REVOKE_TIMEOUT: Duration = Duration::from_secs(5);

/// A confirmed action.
pub(super) struct Command {
    /// It has the visitor's name, and changes only what the form has shown.
    pub(super) admin: Admin<()>,
    pub(super) action: Action,
    /// Without it, the action is about a job, or without that too about every job.
    pub(super) lease: Option<LeaseName>,
    pub(super) job: Option<String>,
    pub(super) key: String,
    pub(super) selector: Selector,
    /// How many units the confirmation has shown.
    pub(super) count: u64,
    pub(super) reason: String,
}

/// What an action has done.
pub(super) enum Effect {
    /// With the number of units of work, or for a retirement of leases.
    Changed(Notice, Option<u64>),
    /// With the reason.
    Unchanged(String),
}

pub(super) fn outdated() -> String {
    sentence(OUTDATED) + "."
}

pub(super) async fn perform(command: Command) -> Result<Effect, Error> {
    let Command { admin, action, lease, job, key, selector, reason, .. } = &command;
    Ok(match (action, lease, job.as_deref()) {
        (Action::Retry, _, Some(_)) => retry(&command).await?,
        (Action::Dismiss, _, Some(_)) => {
            match admin.dismiss_selected(selector, reason, |_| ()).await? {
                0 => unchanged(admin, WorkAction::Dismiss, selector).await,
                count if count < command.count => Changed(Notice::PartlyDismissed, Some(count)),
                count => Changed(Notice::Dismissed, Some(count)),
            }
        }
        (Action::Cancel, ..) => cancel(&command).await?,
        (Action::Pause | Action::Resume, lease, job) => {
            let is_pause = *action == Action::Pause;
            let has_changed = admin.set_paused(lease.as_ref(), job, is_pause, reason).await?;
            match (has_changed, is_pause, lease) {
                (false, true, _) => Unchanged("It is already paused for that reason.".into()),
                (false, false, _) => Unchanged("That pause has already ended.".into()),
                (true, true, Some(_)) => Changed(Notice::Paused, None),
                (true, true, None) => Changed(Notice::JobPaused, None),
                (true, false, Some(_)) => Changed(Notice::Resumed, None),
                (true, false, None) => Changed(Notice::JobResumed, None),
            }
        }
        (Action::Retire, lease, job) => {
            let leases = match lease {
                Some(lease) => admin.try_retire(lease, job, reason).await?.into(),
                None => admin.retire_selected(selector, reason, |_| ()).await?,
            };
            match leases {
                0 => Unchanged(
                    "The job is already retired, has a later name, or has changed.".into(),
                ),
                leases => Changed(Notice::Retired, Some(leases)),
            }
        }
        (Action::Trigger, Some(lease), job) => {
            let before = admin.lease(lease).await?;
            requested(&admin.trigger(lease, job, reason).await?, before)
        }
        (Action::Rerun, Some(lease), job) => {
            let before = admin.lease(lease).await?;
            requested(&admin.rerun(lease, job, key, reason).await?, before)
        }
        (Action::Revoke, Some(lease), _) => {
            match admin.revoke(lease, REVOKE_TIMEOUT, reason).await? {
                Revocation::Complete { .. } => Changed(Notice::Revoked, None),
                Revocation::Draining { .. } => Changed(Notice::Draining, None),
            }
        }
        _ => return Err(Error::new(ErrorKind::Config, "this action needs a lease or a job")),
    })
}

async fn retry(command: &Command) -> Result<Effect, Error> {
    let Command { admin, selector, count: shown, reason, .. } = command;
    let retried = admin.retry(&selector.clone().with_failing(), reason, |_| ()).await?;
    let Retried { requested, allowed, already_pending, already_due, obstacles } = &retried;
    Ok(match (*requested, obstacles.first_key_value()) {
        (1.., None) if requested < shown => Changed(Notice::PartlyRetried, Some(*requested)),
        (1.., None) => Changed(Notice::Retried, Some(*requested)),
        (1.., Some(_)) => Changed(Notice::NotRetried, Some(*requested)),
        _ if *allowed > 0 => Changed(Notice::RunAllowed, None),
        _ if *already_pending > 0 => Unchanged("A retry is already pending.".into()),
        _ if *already_due > 0 => Unchanged("The next attempt is already running or due.".into()),
        (0, Some((obstacle, _))) => Unchanged(format!("That work {}.", obstacle.advice())),
        (0, None) => unchanged(admin, WorkAction::Retry, selector).await,
    })
}

async fn cancel(command: &Command) -> Result<Effect, Error> {
    let Command { admin, selector, count: shown, reason, .. } = command;
    let all = match admin.cancel(selector, REVOKE_TIMEOUT, reason).await {
        Err(error) if error.is_unknown() => return Ok(Changed(Notice::CancelDraining, None)),
        all => all?,
    };
    let completed = all.iter().filter(|it| it.outcome == CancelOutcome::Completed).count();
    Ok(match all.iter().filter(|it| it.has_changed).count() as u64 {
        0 if completed > 0 => Unchanged("That work was completed first, and is done.".into()),
        0 if !all.is_empty() => {
            Unchanged("That work was already cancelled, or has changed.".into())
        }
        0 => Unchanged(outdated()),
        count if completed > 0 => Changed(Notice::CompletedFirst, Some(count)),
        count if count < *shown => Changed(Notice::PartlyCancelled, Some(count)),
        count => Changed(Notice::Cancelled, Some(count)),
    })
}

/// For a retry or a dismissal that has found no work.
async fn unchanged(admin: &Admin<()>, action: WorkAction, selector: &Selector) -> Effect {
    if !selector.selects_work() {
        return Unchanged("No selected work is still as the form has shown it.".into());
    }
    Unchanged(advice(admin, action, selector).await.unwrap_or_else(outdated))
}

/// What has become of the work that a key selects. It only adds to a result, so it ignores errors.
pub(super) async fn advice(
    admin: &Admin<()>,
    action: WorkAction,
    selector: &Selector,
) -> Option<String> {
    let advice = admin.advice(action, selector).await.unwrap_or_default();
    advice.iter().map(|it| sentence(it) + ".").reduce(|all, next| format!("{all} {next}"))
}

fn requested(request: &Request, before: Option<LeaseReport>) -> Effect {
    match before {
        Some(lease) if lease.is_running(request) => Unchanged(
            "An earlier request for this run has already started, so no further run follows. \
             Repeat the action after that run has ended."
                .into(),
        ),
        Some(lease) if lease.is_due(request) => {
            Unchanged("A request for this run is already pending.".into())
        }
        _ => Changed(Notice::Requested, None),
    }
}
