//! Answers of the database: awaited to the end, but not for ever, and never a panic.

use std::{
    future::Future,
    panic::AssertUnwindSafe,
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use futures_util::{FutureExt, future::BoxFuture};
use tokio::{runtime::Handle, time::timeout};

use crate::backend::{Backend, Errors};

/// The answer, if it comes in time. After an error the connection must be closed.
pub(crate) fn answered<'a, T: 'a>(
    limit: Duration,
    question: impl Future<Output = T> + Send + 'a,
) -> impl Future<Output = Result<T, sqlx::Error>> + Send + 'a {
    // Boxed, so that the timeout is compiled once for each type of answer and not for each caller.
    with_timeout(limit, question.boxed())
}

async fn with_timeout<T>(limit: Duration, question: BoxFuture<'_, T>) -> Result<T, sqlx::Error> {
    unpanicked(timeout(limit, question)).await?.map_err(|_| no_answer(limit))
}

/// A panic of the driver as an error: sqlx panics in MySQL's when an answer is shorter than it must
/// be, or belongs to another statement, whose future was dropped while it was prepared.
pub(crate) async fn unpanicked<T>(question: impl Future<Output = T>) -> Result<T, sqlx::Error> {
    let panicked = |_| sqlx::Error::Protocol("the driver panicked on the database response".into());
    AssertUnwindSafe(question).catch_unwind().await.map_err(panicked)
}

/// The error for an answer that did not come in time.
pub(crate) fn no_answer(limit: Duration) -> sqlx::Error {
    let message = format!("no response within {limit:?}");
    sqlx::Error::Io(std::io::Error::new(std::io::ErrorKind::TimedOut, message))
}

/// The connection has failed, or the server has ended it. This does not include an answer that did
/// not come in time.
pub(crate) fn is_disconnect<DB: Backend>(error: &sqlx::Error) -> bool {
    match error {
        sqlx::Error::Io(io) => io.kind() != std::io::ErrorKind::TimedOut,
        error => DB::Protocol::is_disconnect(error),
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
