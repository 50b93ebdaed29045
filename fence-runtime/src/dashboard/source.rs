//! Erases the database type of [`Admin`], so that handlers and pages are compiled only once.

use std::time::Duration;

use futures_util::future::BoxFuture;

use super::link::{Action, Notice};
use crate::{
    admin::{
        Admin, CancelOutcome, Counts, HistoryQuery, JobsPage, LeaseReport, OpenWork,
        PastOccurrence, RecentPeriods, Request, Revocation, Selector, StatusPage, StatusQuery,
        UnfinishedSummary,
        bounded_history::{BoundedHistory, DEPTH},
    },
    backend::Backend,
    error::{Error, ErrorKind},
    model::lease::LeaseName,
};

/// How long a revocation waits for open fenced transactions.
const REVOKE_TIMEOUT: Duration = Duration::from_secs(5);

type SourceFuture<'a, T> = BoxFuture<'a, Result<T, Error>>;

/// A confirmed action.
pub(crate) struct Command {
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

pub(crate) trait Source: Send + Sync {
    fn status<'a>(&'a self, query: &'a StatusQuery) -> SourceFuture<'a, StatusPage>;
    fn counts<'a>(&'a self, query: &'a StatusQuery) -> SourceFuture<'a, Counts>;
    fn counted_status<'a>(
        &'a self,
        query: &'a StatusQuery,
    ) -> SourceFuture<'a, (Counts, StatusPage)>;
    fn lease<'a>(&'a self, lease: &'a LeaseName) -> SourceFuture<'a, Option<LeaseReport>>;
    fn history<'a>(&'a self, query: &'a HistoryQuery) -> SourceFuture<'a, BoundedHistory>;
    fn jobs<'a>(&'a self, selector: &'a Selector) -> SourceFuture<'a, JobsPage>;
    fn job_counts<'a>(&'a self, selector: &'a Selector) -> SourceFuture<'a, JobsPage>;
    fn may_know_job<'a>(&'a self, job: &'a str) -> SourceFuture<'a, bool>;
    fn periods<'a>(&'a self, job: &'a str) -> SourceFuture<'a, RecentPeriods>;
    fn unfinished<'a>(
        &'a self,
        selector: &'a Selector,
        known_total: Option<u64>,
    ) -> SourceFuture<'a, UnfinishedSummary>;
    fn failing<'a>(&'a self, selector: &'a Selector) -> SourceFuture<'a, u64>;
    fn open_work<'a>(&'a self, selector: &'a Selector) -> SourceFuture<'a, Vec<OpenWork>>;
    fn occurrence<'a>(
        &'a self,
        lease: &'a LeaseName,
        job: Option<&'a str>,
        key: &'a str,
    ) -> SourceFuture<'a, PastOccurrence>;
    fn perform(&self, command: Command) -> SourceFuture<'static, Notice>;
}

impl<DB: Backend> Source for Admin<DB> {
    fn status<'a>(&'a self, query: &'a StatusQuery) -> SourceFuture<'a, StatusPage> {
        Box::pin(self.status(query))
    }

    fn counts<'a>(&'a self, query: &'a StatusQuery) -> SourceFuture<'a, Counts> {
        Box::pin(self.counts(query))
    }

    fn counted_status<'a>(
        &'a self,
        query: &'a StatusQuery,
    ) -> SourceFuture<'a, (Counts, StatusPage)> {
        Box::pin(self.counted_status(query))
    }

    fn lease<'a>(&'a self, lease: &'a LeaseName) -> SourceFuture<'a, Option<LeaseReport>> {
        Box::pin(self.lease(lease))
    }

    fn history<'a>(&'a self, query: &'a HistoryQuery) -> SourceFuture<'a, BoundedHistory> {
        Box::pin(self.bounded_history(query))
    }

    fn jobs<'a>(&'a self, selector: &'a Selector) -> SourceFuture<'a, JobsPage> {
        Box::pin(self.jobs(selector))
    }

    fn job_counts<'a>(&'a self, selector: &'a Selector) -> SourceFuture<'a, JobsPage> {
        Box::pin(self.job_counts(selector))
    }

    fn may_know_job<'a>(&'a self, job: &'a str) -> SourceFuture<'a, bool> {
        Box::pin(self.may_know_job(job, DEPTH))
    }

    fn periods<'a>(&'a self, job: &'a str) -> SourceFuture<'a, RecentPeriods> {
        Box::pin(self.recent_periods(job))
    }

    fn unfinished<'a>(
        &'a self,
        selector: &'a Selector,
        known_total: Option<u64>,
    ) -> SourceFuture<'a, UnfinishedSummary> {
        Box::pin(self.summarize(selector, known_total))
    }

    fn failing<'a>(&'a self, selector: &'a Selector) -> SourceFuture<'a, u64> {
        Box::pin(self.count_failing(selector))
    }

    fn open_work<'a>(&'a self, selector: &'a Selector) -> SourceFuture<'a, Vec<OpenWork>> {
        Box::pin(self.open_work(selector))
    }

    fn occurrence<'a>(
        &'a self,
        lease: &'a LeaseName,
        job: Option<&'a str>,
        key: &'a str,
    ) -> SourceFuture<'a, PastOccurrence> {
        Box::pin(self.occurrence(lease, job, key))
    }

    fn perform(&self, command: Command) -> SourceFuture<'static, Notice> {
        let admin = command.actor.as_ref().map_or_else(|| self.clone(), |it| self.with_actor(it));
        Box::pin(async move { perform(&admin, &command).await })
    }
}

async fn perform<DB: Backend>(admin: &Admin<DB>, command: &Command) -> Result<Notice, Error> {
    let Command { action, lease, job, key, selector, shown, reason, .. } = command;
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
