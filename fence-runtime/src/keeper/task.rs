//! The one task at a time that has the keeper's connection, and its result.

use std::{future::Future, pin::Pin, sync::Arc, time::Duration};

use tokio::time::{Instant, timeout_at};

use super::{held_lease::HeldLease, release::Release};
use crate::{
    backend::{Backend, Renewals, SessionOf, leases::Released},
    connection::timeout::unpanicked,
};

pub(super) type Conn<DB> = (<DB as sqlx::Database>::Connection, SessionOf<DB>);
/// The answer, and the connection that it came by.
type Answer<DB, T, E> = Result<(Conn<DB>, T), E>;
type Question<DB, T> = Pin<Box<dyn Future<Output = Answer<DB, T, sqlx::Error>>>>;

pub(super) struct Running<DB: Backend> {
    pub(super) since: Instant,
    pub(super) limit: Duration,
    pub(super) task: Task<DB>,
}

/// Each task has the connection with it, or is there to make one.
pub(super) enum Task<DB: Backend> {
    Connect(Question<DB, ()>),
    Renew(Vec<Arc<HeldLease>>, Question<DB, Renewals>),
    Release(Vec<Release>, Question<DB, Vec<Released>>),
}

/// A task, and how long it may take for the most demanding lease in it.
pub(super) type Started<DB> = (Task<DB>, Option<Duration>);

/// What has come of the task of the same name.
pub(super) enum Done<DB: Backend> {
    Connect(Answer<DB, (), String>),
    Renew(Answer<DB, Renewals, String>),
    Release(Answer<DB, Vec<Released>, String>),
}

impl<DB: Backend> Running<DB> {
    /// After an error, and when it is given up, the connection is gone: a statement without an
    /// answer may still be running on it, and an error may have left a transaction open.
    pub(super) async fn until(&mut self, give_up: Instant) -> Done<DB> {
        let since = self.since;
        match &mut self.task {
            Task::Connect(question) => Done::Connect(answer(question, since, give_up).await),
            Task::Renew(_, question) => Done::Renew(answer(question, since, give_up).await),
            Task::Release(_, question) => Done::Release(answer(question, since, give_up).await),
        }
    }
}

pub(super) async fn answer<T>(
    question: impl Future<Output = Result<T, sqlx::Error>>,
    since: Instant,
    give_up: Instant,
) -> Result<T, String> {
    match timeout_at(give_up, unpanicked(question)).await {
        Ok(Ok(answer)) => answer.map_err(|error| error.to_string()),
        Ok(Err(panicked)) => Err(panicked.to_string()),
        Err(_) => Err(format!("no response within {:.1?}", since.elapsed())),
    }
}
