//! Runs fence's own work in a task, so that it continues while a job does not poll it.
//!
//! tokio hands a mutex, permit or once-cell to its next waiter, even if nobody polls that one. In
//! the body of a loop over `buffer_unordered`, the other branches would keep what the body needs.

use std::{
    future::{poll_fn, ready},
    panic::resume_unwind,
    task::Poll,
};

use futures_util::{FutureExt, future::BoxFuture};
use tokio::task::{AbortHandle, JoinError};
use tracing::{Dispatch, Instrument, instrument::WithSubscriber, subscriber::NoSubscriber};

use crate::base::error::{Error, ErrorKind};

/// How often a caller yields before it gets the error of a runtime that shuts down. Each nested
/// `FuturesUnordered` doubles the number of polls that pass before the caller's task yields.
const YIELDS_AT_SHUTDOWN: usize = 64;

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
        Err(Err(_cancelled)) => {
            yield_to_shutdown().await;
            // The runtime cannot drop a caller that blocks its thread, and waits for it to return.
            let message = "the query was cancelled, because the tokio runtime is shutting down";
            Err(Error::new(ErrorKind::ShuttingDown, message))
        }
    }
}

/// Lets the runtime drop the caller's task. With an error instead, a job would fail its attempt, or
/// ignore the error and delay the exit.
///
/// tokio's `yield_now` leaves the wake-up to the worker, which the caller may be blocking.
async fn yield_to_shutdown() {
    let mut yields = 0;
    poll_fn(|cx| {
        if yields == YIELDS_AT_SHUTDOWN {
            return Poll::Ready(());
        }
        yields += 1;
        cx.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

fn with_callers_logging<T: 'static>(work: BoxFuture<'static, T>) -> BoxFuture<'static, T> {
    let subscriber = Dispatch::default();
    // Setting any subscriber would stop `tracing` from forwarding events to the `log` crate.
    if subscriber.is::<NoSubscriber>() {
        return work;
    }
    work.in_current_span().with_subscriber(subscriber).boxed()
}
