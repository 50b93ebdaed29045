//! Performs an action that a visitor has confirmed.

use std::time::Duration;

use super::link::{Action, Notice};
use crate::{
    admin::{Admin, CancelOutcome, LeaseReport, Request, Revocation, Selector},
    base::{
        error::{Error, ErrorKind},
        model::lease::LeaseName,
    },
};

/// How long a revocation waits for open fenced transactions.
const REVOKE_TIMEOUT: Duration = Duration::from_secs(5);

/// A confirmed action.
pub(super) struct Command {
    pub(super) action: Action,
    /// Without it, the action is about a job, or without that too about every job.
    pub(super) lease: Option<LeaseName>,
    pub(super) job: Option<String>,
    pub(super) key: String,
    pub(super) selector: Selector,
    /// How many units the confirmation has shown.
    pub(super) shown: u64,
    pub(super) reason: String,
    pub(super) actor: Option<String>,
}

pub(super) async fn perform(admin: Admin<()>, command: Command) -> Result<Notice, Error> {
    let Command { action, lease, job, key, selector, shown, reason, actor } = &command;
    let admin = actor.as_ref().map_or_else(|| admin.clone(), |it| admin.with_actor(it));
    match (action, lease, job.as_deref()) {
        (Action::Retry, _, Some(_)) => {
            let retried = admin.retry(&selector.clone().with_failing(), reason, |_| ()).await?;
            Ok(if !retried.obstacles.is_empty() {
                Notice::NotRetried
            } else if retried.requested == 0 && retried.already_due > 0 {
                Notice::AlreadyDue
            } else {
                Notice::Retried
            })
        }
        (Action::Dismiss, _, Some(_)) => {
            let count = admin.dismiss_selected(selector, reason, |_| ()).await?;
            Ok(if count < *shown { Notice::PartlyDismissed } else { Notice::Dismissed })
        }
        (Action::Cancel, ..) => Ok(match admin.cancel(selector, REVOKE_TIMEOUT, reason).await {
            Err(error) if error.is_unknown() => Notice::CancelDraining,
            Err(error) => return Err(error),
            Ok(all) if all.iter().any(|it| it.outcome == CancelOutcome::Completed) => {
                Notice::CompletedFirst
            }
            Ok(all) if (all.len() as u64) < (*shown).max(1) => Notice::PartlyCancelled,
            Ok(_) => Notice::Cancelled,
        }),
        (Action::Pause, Some(lease), _) => admin.pause(lease, reason).await.and(Ok(Notice::Paused)),
        (Action::Pause, None, Some(job)) => {
            admin.pause_job(job, reason).await.and(Ok(Notice::JobPaused))
        }
        (Action::Pause, None, None) => admin.pause_all(reason).await.and(Ok(Notice::JobPaused)),
        (Action::Resume, Some(lease), _) => {
            admin.resume(lease, reason).await.and(Ok(Notice::Resumed))
        }
        (Action::Resume, None, Some(job)) => {
            admin.resume_job(job, reason).await.and(Ok(Notice::JobResumed))
        }
        (Action::Resume, None, None) => admin.resume_all(reason).await.and(Ok(Notice::JobResumed)),
        (Action::Retire, Some(lease), job) => {
            admin.retire(lease, job, reason).await.and(Ok(Notice::Retired))
        }
        (Action::Retire, None, Some(_)) => {
            let count = admin.retire_selected(selector, reason, |_| ()).await?;
            Ok(if count == 0 { Notice::NotRetired } else { Notice::Retired })
        }
        (Action::Trigger, Some(lease), job) => {
            let before = admin.lease(lease).await?;
            Ok(requested(&admin.trigger(lease, job, reason).await?, before))
        }
        (Action::Rerun, Some(lease), job) => {
            let before = admin.lease(lease).await?;
            Ok(requested(&admin.rerun(lease, job, key, reason).await?, before))
        }
        (Action::Revoke, Some(lease), _) => {
            match admin.revoke(lease, REVOKE_TIMEOUT, reason).await? {
                Revocation::Complete { .. } => Ok(Notice::Revoked),
                Revocation::Draining { .. } => Ok(Notice::Draining),
            }
        }
        _ => Err(Error::new(ErrorKind::Config, "this action needs a lease or a job")),
    }
}

fn requested(request: &Request, before: Option<LeaseReport>) -> Notice {
    if before.is_some_and(|lease| lease.is_running(request)) {
        return Notice::AlreadyRunning;
    }
    Notice::Requested
}
