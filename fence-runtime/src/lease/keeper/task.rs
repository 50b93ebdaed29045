//! The task that currently uses the keeper's connection, and its result.

use std::{future::Future, pin::Pin, sync::Arc, time::Duration};

use tokio::time::{Instant, timeout_at};

use super::{held_lease::HeldLease, release::Release};
use crate::db::{self, Renewals, SessionState, connection::timeout::unpanicked, leases::Released};

pub(super) type Conn = (Box<db::Conn>, Box<dyn SessionState>);
/// A query's result, together with the connection that ran it.
type Response<T, E> = Result<(Conn, T), E>;
type Query<T> = Pin<Box<dyn Future<Output = Response<T, sqlx::Error>>>>;

pub(super) struct Running {
    pub(super) since: Instant,
    pub(super) timeout: Duration,
    pub(super) task: Task,
}

/// A task owns the connection while it runs, or opens one.
pub(super) enum Task {
    Connect(Query<()>),
    Renew(Vec<Arc<HeldLease>>, Query<Renewals>),
    Release(Vec<Release>, Query<Vec<Released>>),
}

/// A task, and the shortest timeout of its leases.
pub(super) type Started = (Task, Option<Duration>);

/// The result of the [`Task`] with the same name.
pub(super) enum Done {
    Connect(Response<(), String>),
    Renew(Response<Renewals, String>),
    Release(Response<Vec<Released>, String>),
}

impl Running {
    /// An error or a timeout closes the connection. A statement may still be running on it, or a
    /// transaction may be open.
    pub(super) async fn until(&mut self, give_up: Instant) -> Done {
        let since = self.since;
        match &mut self.task {
            Task::Connect(query) => Done::Connect(await_response(query, since, give_up).await),
            Task::Renew(_, query) => Done::Renew(await_response(query, since, give_up).await),
            Task::Release(_, query) => Done::Release(await_response(query, since, give_up).await),
        }
    }
}

pub(super) async fn await_response<T>(
    query: impl Future<Output = Result<T, sqlx::Error>>,
    since: Instant,
    give_up: Instant,
) -> Result<T, String> {
    match timeout_at(give_up, unpanicked(query)).await {
        Ok(Ok(response)) => response.map_err(|error| error.to_string()),
        Ok(Err(panicked)) => Err(panicked.to_string()),
        Err(_) => Err(format!("no response within {:.1?}", since.elapsed())),
    }
}
