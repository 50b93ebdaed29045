//! Awaits the database's responses with a timeout, and turns a driver's panic into an error.

use std::{
    future::Future,
    panic::AssertUnwindSafe,
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use futures_util::{FutureExt, future::BoxFuture};
use tokio::runtime::Handle;

use crate::db::Dialect;

/// Returns the query's result, or an error after `timeout`. After an error the connection must be
/// closed.
pub(crate) fn with_timeout<'a, T: 'a>(
    timeout: Duration,
    query: impl Future<Output = T> + Send + 'a,
) -> impl Future<Output = Result<T, sqlx::Error>> + Send + 'a {
    // Boxed, so that the timeout is compiled once for each result type and not for each caller.
    boxed_with_timeout(timeout, query.boxed())
}

async fn boxed_with_timeout<T>(
    timeout: Duration,
    query: BoxFuture<'_, T>,
) -> Result<T, sqlx::Error> {
    unpanicked(tokio::time::timeout(timeout, query)).await?.map_err(|_| timeout_error(timeout))
}

/// Turns a panic of the driver into an error. sqlx's MySQL driver panics if a response is too
/// short, or belongs to a statement whose future was dropped while it was being prepared.
pub(crate) async fn unpanicked<T>(query: impl Future<Output = T>) -> Result<T, sqlx::Error> {
    let panicked = |_| sqlx::Error::Protocol("the driver panicked on the database response".into());
    AssertUnwindSafe(query).catch_unwind().await.map_err(panicked)
}

/// The error for a query that has timed out.
pub(crate) fn timeout_error(timeout: Duration) -> sqlx::Error {
    let message = format!("no response within {timeout:?}");
    sqlx::Error::Io(std::io::Error::new(std::io::ErrorKind::TimedOut, message))
}

/// The connection has failed, or the server has ended it. This does not include a timeout.
pub(crate) fn is_disconnect(dialect: Dialect, error: &sqlx::Error) -> bool {
    match error {
        sqlx::Error::Io(io) => io.kind() != std::io::ErrorKind::TimedOut,
        error => dialect.is_disconnect(error),
    }
}

/// Work on a connection that must not stop half-way: when this future is dropped, the work goes on
/// in a background task. Nobody receives its output there, so clean-up must be in the output's
/// `Drop`.
pub(crate) struct ToTheEnd<T: Send + 'static> {
    work: Option<Pin<Box<dyn Future<Output = T> + Send>>>,
    runtime: Handle,
}

impl<T: Send + 'static> ToTheEnd<T> {
    pub(crate) fn new(runtime: Handle, work: impl Future<Output = T> + Send + 'static) -> Self {
        Self { work: Some(Box::pin(work)), runtime }
    }
}

impl<T: Send + 'static> Future for ToTheEnd<T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<T> {
        // Taken out, so that work that panics is not polled again.
        let mut work = self.work.take().expect("polled after it was done");
        let polled = work.as_mut().poll(cx);
        if polled.is_pending() {
            self.work = Some(work);
        }
        polled
    }
}

impl<T: Send + 'static> Drop for ToTheEnd<T> {
    fn drop(&mut self) {
        if let Some(work) = self.work.take() {
            // On a runtime that has shut down, the work is dropped, and its connection closed.
            self.runtime.spawn(work.map(drop).boxed());
        }
    }
}
