//! Runs fence's own work in a task, so that it continues while a job does not poll it.
//!
//! tokio hands a mutex, permit or once-cell to its next waiter, even if nobody polls that one. In
//! the body of a loop over `buffer_unordered`, the other branches would keep what the body needs.

use std::{future::ready, panic::resume_unwind};

use futures_util::{FutureExt, future::BoxFuture};
use tokio::task::{AbortHandle, JoinError};
use tracing::{Dispatch, Instrument, instrument::WithSubscriber, subscriber::NoSubscriber};

use crate::error::{Error, ErrorKind};

struct AbortOnDrop(AbortHandle);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Dropping this future cancels `work`. The task has the caller's span, but not its task-locals.
pub(super) async fn run<T: Send + 'static>(work: BoxFuture<'static, T>) -> Result<T, Error> {
    let task = tokio::spawn(with_callers_logging(work));
    let _abort = AbortOnDrop(task.abort_handle());
    // No other thread can take a worker's newest task. This empty one takes that place, so another
    // worker can run `work` if a synchronous callback blocks this one to wait for it.
    tokio::spawn(ready(()));
    match task.await.map_err(JoinError::try_into_panic) {
        Ok(output) => Ok(output),
        Err(Ok(panic)) => resume_unwind(panic),
        // The runtime cannot drop a caller that blocks its thread, and waits for that to return.
        Err(Err(_cancelled)) => Err(Error::new(
            ErrorKind::ShuttingDown,
            "the query was cancelled, because the tokio runtime is shutting down",
        )),
    }
}

fn with_callers_logging<T: 'static>(work: BoxFuture<'static, T>) -> BoxFuture<'static, T> {
    let subscriber = Dispatch::default();
    // Setting any subscriber would stop `tracing` from forwarding events to the `log` crate.
    if subscriber.is::<NoSubscriber>() {
        return work;
    }
    work.in_current_span().with_subscriber(subscriber).boxed()
}
