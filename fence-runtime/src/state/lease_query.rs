//! Runs one of fence's own queries on a connection for lease queries, with retries.
//!
//! There are about 60 such queries, each with its own argument and result. [`ask_as`] only erases
//! those types, so that the retry loop is compiled once for each database.

use std::{any::Any, sync::Arc, time::Duration};

use futures_util::{FutureExt, future::BoxFuture};
use tokio::time::{Instant, sleep};

use super::shared::{database_error, is_lost_answer};
use crate::{
    backend::{Backend, Errors, Link, Migrations, Sessions, Tables},
    compiled,
    connection::{
        budget::is_in_job,
        pool::{Connections, User},
        timeout::no_answer,
    },
    error::Error,
    limits::{CONTENTION_LIMIT, jittered},
};

const CONTENTION_PAUSE: Duration = Duration::from_millis(10);

/// A lease query and its arguments. It is a function and not a closure, so that it can be retried.
pub(crate) type Question<DB, About, T> =
    for<'c> fn(&'c mut Link<'c, <DB as Backend>::Protocol>, &'c About) -> Answer<'c, T>;

/// The result of one attempt.
type Answer<'c, T> = BoxFuture<'c, sqlx::Result<T>>;

/// The result of a query after its retries.
pub(crate) type Reply<'a, T> = BoxFuture<'a, Result<T, Error>>;

/// [`Shared::ask`](super::shared::Shared::ask) without a fence.
pub(crate) fn ask<'a, DB: Backend, About: Send + Sync + 'static, T: Send + 'static>(
    connections: &'a Arc<Connections<DB>>,
    tables: &'a Arc<Tables>,
    failed: &'static str,
    about: About,
    question: Question<DB, About, T>,
) -> Reply<'a, T> {
    ask_as(Kind::Quick, connections, tables, failed, about, question)
}

/// As [`ask`], for any kind of query.
pub(crate) fn ask_as<'a, DB: Backend, About: Send + Sync + 'static, T: Send + 'static>(
    kind: Kind,
    connections: &'a Arc<Connections<DB>>,
    tables: &'a Arc<Tables>,
    failed: &'static str,
    about: About,
    question: Question<DB, About, T>,
) -> Reply<'a, T> {
    let query = Arc::new(TypedQuery { about, question });
    downcast(compiled::lease_query(Request { connections, tables, failed, query, kind }))
}

pub(crate) type AnyOutput = Box<dyn Any + Send>;

trait AnyQuery<DB: Backend>: Send + Sync {
    fn run<'c>(&'c self, link: &'c mut Link<'c, DB::Protocol>) -> Answer<'c, AnyOutput>;
}

struct TypedQuery<DB: Backend, About, T> {
    about: About,
    question: Question<DB, About, T>,
}

impl<DB: Backend, About: Send + Sync, T: Send + 'static> AnyQuery<DB> for TypedQuery<DB, About, T> {
    fn run<'c>(&'c self, link: &'c mut Link<'c, DB::Protocol>) -> Answer<'c, AnyOutput> {
        erase((self.question)(link, &self.about))
    }
}

fn erase<T: Send + 'static>(answer: Answer<'_, T>) -> Answer<'_, AnyOutput> {
    Box::pin(async { Ok(Box::new(answer.await?) as AnyOutput) })
}

fn downcast<T: 'static>(reply: Reply<'_, AnyOutput>) -> Reply<'_, T> {
    Box::pin(async { Ok(*reply.await?.downcast().expect("`erase` has boxed this type")) })
}

/// Decides when a query without a response is sent again.
#[derive(PartialEq)]
pub(crate) enum Kind {
    /// After a disconnect, or after a few seconds of silence on a reused connection.
    Quick,
    /// Never.
    Unrepeatable,
    /// Only after a disconnect, because it may need the whole `response_timeout`. A report first
    /// reads the clock with a quick query, which replaces a dead connection.
    Report,
}

pub(crate) struct Request<'a, DB: Backend> {
    connections: &'a Arc<Connections<DB>>,
    tables: &'a Arc<Tables>,
    /// The start of the error message.
    failed: &'static str,
    /// An attempt shares it, because that finishes in the background if the caller is dropped.
    query: Arc<dyn AnyQuery<DB>>,
    kind: Kind,
}

impl<DB: Backend> Request<'_, DB> {
    /// A job's query gets its own task, because a few unpolled branches would otherwise keep all
    /// connections for lease queries. A nested acquire does not: only its caller renews the lease.
    pub(crate) async fn send(self) -> Result<AnyOutput, Error> {
        if !is_in_job() || self.kind == Kind::Unrepeatable {
            return self.retry_disconnect().await;
        }
        let Self { failed, query, kind, .. } = self;
        let connections = self.connections.clone();
        let tables = self.tables.clone();
        let reply = async move {
            let request =
                Request { connections: &connections, tables: &tables, failed, query, kind };
            request.retry_disconnect().await
        };
        self.connections.connector.in_own_task(reply.boxed()).await
    }

    async fn retry_disconnect(self) -> Result<AnyOutput, Error> {
        let may_retry = self.kind != Kind::Unrepeatable;
        match self.retry_conflicts().await {
            Err(error) if may_retry && is_lost_answer::<DB>(&error) => self.retry_conflicts().await,
            result => result,
        }
    }

    fn may_concern_old_role(&self, error: &sqlx::Error) -> bool {
        DB::Protocol::is_denied(error) && self.connections.connector.may_have_changed_role()
    }

    async fn retry_conflicts(&self) -> Result<AnyOutput, Error> {
        let started = Instant::now();
        let mut was_read_only = false;
        let mut was_denied = false;
        loop {
            let conn = self.connections.take(User::LeaseQuery).await;
            let mut conn = conn.map_err(|error| database_error::<DB>(self.failed, error))?;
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
                let output = query.run(&mut link).await?;
                conn.finished();
                Ok(output)
            });
            match attempt.await {
                Ok(output) => return Ok(output),
                // The server has the same timeout, so either side may report it first.
                Err(_) if self.kind == Kind::Report && sent.elapsed() >= timeout => {
                    let failed = format!("{}, because a query timed out", self.failed);
                    return Err(Error::database(failed, no_answer(timeout)));
                }
                // After a failover, a new connection may reach the new primary.
                Err(error) if !was_read_only && DB::Protocol::is_read_only(&error) => {
                    was_read_only = true
                }
                // Callers stop using a table that is denied, so the current role must confirm that.
                Err(error) if !was_denied && self.may_concern_old_role(&error) => {
                    was_denied = true;
                    self.connections.discard_idle();
                }
                Err(error) if is_passing::<DB>(&error) && started.elapsed() < CONTENTION_LIMIT => {
                    sleep(jittered(CONTENTION_PAUSE)).await;
                }
                Err(error) => return Err(database_error::<DB>(self.failed, error)),
            }
        }
    }
}

/// Contention, or a row that another transaction has rolled back between two statements.
fn is_passing<DB: Backend>(error: &sqlx::Error) -> bool {
    matches!(error, sqlx::Error::RowNotFound) || DB::Protocol::is_contention(error)
}
