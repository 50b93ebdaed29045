//! Runs one of fence's own queries on a connection for lease queries, with retries.
//!
//! There are about 60 such queries, each with its own argument and result. The retry loop sees
//! neither, so that it is compiled once.

use std::{
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use futures_util::{FutureExt, future::BoxFuture};
use tokio::time::{Instant, sleep};

use super::shared::{database_error, is_lost_response};
use crate::{
    base::{
        error::Error,
        limits::{CONTENTION_TIMEOUT, jittered},
    },
    db::{
        Dialect, Link, Tables,
        connection::{
            budget::is_in_job,
            pool::{Connections, User},
            timeout::timeout_error,
        },
    },
};

const CONTENTION_RETRY_DELAY: Duration = Duration::from_millis(10);

/// A lease query and its arguments. It is a function and not a closure, so that it can be retried.
pub(crate) type QueryFn<Args, T> = for<'c> fn(&'c mut Link<'c>, &'c Args) -> AttemptFuture<'c, T>;

/// The result of one attempt.
type AttemptFuture<'c, T> = BoxFuture<'c, sqlx::Result<T>>;

/// The result of a query after its retries.
pub(crate) type QueryFuture<'a, T> = BoxFuture<'a, Result<T, Error>>;

/// Runs a quick query, for a caller that has no `FenceState`. An error's message starts with
/// `failed`.
pub(crate) fn run_query<'a, Args: Send + Sync + 'static, T: Send + 'static>(
    connections: &'a Arc<Connections>,
    tables: &'a Arc<Tables>,
    failed: &'static str,
    args: Args,
    query_fn: QueryFn<Args, T>,
) -> QueryFuture<'a, T> {
    run_query_as(Kind::Quick, connections, tables, failed, args, query_fn)
}

/// Like [`run_query`], for any [`Kind`] of query.
pub(crate) fn run_query_as<'a, Args: Send + Sync + 'static, T: Send + 'static>(
    kind: Kind,
    connections: &'a Arc<Connections>,
    tables: &'a Arc<Tables>,
    failed: &'static str,
    args: Args,
    query_fn: QueryFn<Args, T>,
) -> QueryFuture<'a, T> {
    let query = Arc::new(QueryWithOutput { args, query_fn, output: Mutex::new(None) });
    Box::pin(async move {
        LeaseQuery { connections, tables, failed, query: query.clone(), kind }.send().await?;
        let output = query.output.lock().unwrap_or_else(PoisonError::into_inner).take();
        Ok(output.expect("a successful attempt has stored its output"))
    })
}

trait Query: Send + Sync {
    /// Makes one attempt, and keeps its output.
    fn run<'c>(&'c self, link: &'c mut Link<'c>) -> AttemptFuture<'c, ()>;
}

struct QueryWithOutput<Args, T> {
    args: Args,
    query_fn: QueryFn<Args, T>,
    output: Mutex<Option<T>>,
}

impl<Args: Send + Sync, T: Send> Query for QueryWithOutput<Args, T> {
    fn run<'c>(&'c self, link: &'c mut Link<'c>) -> AttemptFuture<'c, ()> {
        Box::pin(async {
            let output = (self.query_fn)(link, &self.args).await?;
            *self.output.lock().unwrap_or_else(PoisonError::into_inner) = Some(output);
            Ok(())
        })
    }
}

/// When a query that got no response is retried.
#[derive(PartialEq)]
pub(crate) enum Kind {
    /// After a disconnect, or after a few seconds of silence on a reused connection.
    Quick,
    /// Never.
    Unrepeatable,
    /// Only after a disconnect, because it may need the whole `response_timeout`. An operator's
    /// report first reads the clock with a quick query, and that replaces a dead connection.
    Report,
}

struct LeaseQuery<'a> {
    connections: &'a Arc<Connections>,
    tables: &'a Arc<Tables>,
    /// The start of the error message.
    failed: &'static str,
    /// Shared with each attempt, which finishes in the background if the caller is dropped.
    query: Arc<dyn Query>,
    kind: Kind,
}

impl<'a> LeaseQuery<'a> {
    fn dialect(&self) -> Dialect {
        self.tables.dialect
    }

    /// A query from a job runs in its own task. Otherwise a few branches that the job no longer
    /// polls could hold all connections for lease queries. An acquire is the exception, because
    /// only its caller would renew the lease.
    fn send(self) -> QueryFuture<'a, ()> {
        if !is_in_job() || self.kind == Kind::Unrepeatable {
            return self.retry_disconnect().boxed();
        }
        let connector = &self.connections.connector;
        let Self { failed, query, kind, .. } = self;
        let connections = self.connections.clone();
        let tables = self.tables.clone();
        let future = async move {
            let request =
                LeaseQuery { connections: &connections, tables: &tables, failed, query, kind };
            request.retry_disconnect().await
        };
        connector.in_own_task(future.boxed()).boxed()
    }

    async fn retry_disconnect(self) -> Result<(), Error> {
        let may_retry = self.kind != Kind::Unrepeatable;
        match self.retry_conflicts().await {
            Err(error) if may_retry && is_lost_response(self.dialect(), &error) => {
                self.retry_conflicts().await
            }
            result => result,
        }
    }

    fn may_concern_old_role(&self, error: &sqlx::Error) -> bool {
        self.dialect().is_denied(error) && self.connections.connector.may_have_changed_role()
    }

    async fn retry_conflicts(&self) -> Result<(), Error> {
        let dialect = self.dialect();
        let started = Instant::now();
        let mut was_read_only = false;
        let mut was_denied = false;
        loop {
            let conn = self.connections.take(User::LeaseQuery).await;
            let mut conn = conn.map_err(|error| database_error(dialect, self.failed, error))?;
            if self.kind == Kind::Report {
                conn.assume_alive();
            }
            let query = self.query.clone();
            let tables = self.tables.clone();
            let timeout = conn.response_timeout();
            let sent = Instant::now();
            let attempt = conn.first_request(|mut conn| async move {
                // `conn` is captured first, so a failure closes it before the query's clean-up.
                let mut link = conn.link(&tables);
                query.run(&mut link).await?;
                conn.finished();
                Ok(())
            });
            match attempt.await {
                Ok(()) => return Ok(()),
                // The server has the same timeout, so either side may report it first.
                Err(_) if self.kind == Kind::Report && sent.elapsed() >= timeout => {
                    let failed = format!("{}, because a query timed out", self.failed);
                    return Err(Error::database(failed, timeout_error(timeout)));
                }
                // After a failover, a new connection may reach the new primary.
                Err(error) if !was_read_only && dialect.is_read_only(&error) => {
                    was_read_only = true
                }
                // The connection may have a role that the service has replaced.
                Err(error) if !was_denied && self.may_concern_old_role(&error) => {
                    was_denied = true;
                    self.connections.discard_idle();
                }
                Err(error)
                    if is_passing(dialect, &error) && started.elapsed() < CONTENTION_TIMEOUT =>
                {
                    sleep(jittered(CONTENTION_RETRY_DELAY)).await;
                }
                Err(error) => return Err(database_error(dialect, self.failed, error)),
            }
        }
    }
}

/// Whether a retry may succeed: a row is locked, or another transaction has rolled it back between
/// two statements.
fn is_passing(dialect: Dialect, error: &sqlx::Error) -> bool {
    matches!(error, sqlx::Error::RowNotFound) || dialect.is_contention(error)
}
