//! Erases the database type of [`Admin`], so that handlers and pages are compiled only once.

use std::time::Duration;

use futures_util::future::BoxFuture;

use super::link::{Action, Notice};
use crate::{
    admin::{
        Admin, Counts, HistoryPage, HistoryQuery, LeaseReport, Revocation, StatusPage, StatusQuery,
    },
    backend::Backend,
    error::Error,
    model::lease::LeaseName,
};

/// How long a revocation waits for open fenced transactions.
const REVOKE_WAIT: Duration = Duration::from_secs(5);

type Reply<'a, T> = BoxFuture<'a, Result<T, Error>>;

/// A confirmed action.
pub(super) struct Command {
    pub(super) action: Action,
    pub(super) lease: LeaseName,
    pub(super) job: Option<String>,
    pub(super) key: String,
    pub(super) reason: String,
    pub(super) actor: Option<String>,
}

pub(super) trait Source: Send + Sync {
    fn status<'a>(&'a self, query: &'a StatusQuery) -> Reply<'a, StatusPage>;
    fn counts<'a>(&'a self, query: &'a StatusQuery) -> Reply<'a, Counts>;
    fn lease<'a>(&'a self, lease: &'a LeaseName) -> Reply<'a, Option<LeaseReport>>;
    fn history<'a>(&'a self, query: &'a HistoryQuery) -> Reply<'a, HistoryPage>;
    fn perform(&self, command: Command) -> Reply<'static, Notice>;
}

impl<DB: Backend> Source for Admin<DB> {
    fn status<'a>(&'a self, query: &'a StatusQuery) -> Reply<'a, StatusPage> {
        Box::pin(self.status(query))
    }

    fn counts<'a>(&'a self, query: &'a StatusQuery) -> Reply<'a, Counts> {
        Box::pin(self.counts(query))
    }

    fn lease<'a>(&'a self, lease: &'a LeaseName) -> Reply<'a, Option<LeaseReport>> {
        Box::pin(self.lease(lease))
    }

    fn history<'a>(&'a self, query: &'a HistoryQuery) -> Reply<'a, HistoryPage> {
        Box::pin(self.history(query))
    }

    fn perform(&self, command: Command) -> Reply<'static, Notice> {
        let admin = command.actor.as_ref().map_or_else(|| self.clone(), |it| self.with_actor(it));
        Box::pin(async move {
            let Command { action, lease, job, key, reason, .. } = &command;
            let job = job.as_deref();
            match action {
                Action::Pause => admin.pause(lease, reason).await.and(Ok(Notice::Paused)),
                Action::Resume => admin.resume(lease, reason).await.and(Ok(Notice::Resumed)),
                Action::Retire => admin.retire(lease, job, reason).await.and(Ok(Notice::Retired)),
                Action::Trigger => {
                    admin.trigger(lease, job, reason).await.and(Ok(Notice::Requested))
                }
                Action::Rerun => {
                    admin.rerun(lease, job, key, reason).await.and(Ok(Notice::Requested))
                }
                Action::Revoke => match admin.revoke(lease, REVOKE_WAIT, reason).await? {
                    Revocation::Complete { .. } => Ok(Notice::Revoked),
                    Revocation::Draining { .. } => Ok(Notice::Draining),
                },
            }
        })
    }
}
