//! A statement that another owner can cancel without polling it.

use std::{
    pin::Pin,
    sync::{Arc, Mutex, PoisonError},
    task::{Context, Poll},
};

use futures_util::{Stream, StreamExt, stream::BoxStream, task::AtomicWaker};
use sea_orm::DbErr;

use super::{error::misuse, lender::CLOSED};

/// The response to a statement.
pub(super) struct Running<T: Send + 'static> {
    shared: Arc<Shared<T>>,
    has_ended: bool,
}

struct Shared<T> {
    response: Mutex<Option<BoxStream<'static, Result<T, DbErr>>>>,
    task: AtomicWaker,
}

pub(super) trait Cancel: Send + Sync {
    /// Returns once the statement, and the connection in it, has been dropped.
    fn cancel(&self);
}

impl<T> Cancel for Shared<T> {
    fn cancel(&self) {
        *self.response.lock().unwrap_or_else(PoisonError::into_inner) = None;
        self.task.wake();
    }
}

impl<T: Send> Running<T> {
    pub(super) fn new(response: BoxStream<'static, Result<T, DbErr>>) -> Self {
        let shared = Shared { response: Mutex::new(Some(response)), task: AtomicWaker::new() };
        Self { shared: Arc::new(shared), has_ended: false }
    }

    pub(super) fn canceller(&self) -> Arc<dyn Cancel> {
        self.shared.clone()
    }
}

impl<T: Send> Stream for Running<T> {
    type Item = Result<T, DbErr>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let Self { shared, has_ended } = self.get_mut();
        shared.task.register(cx.waker());
        let next = match &mut *shared.response.lock().unwrap_or_else(PoisonError::into_inner) {
            _ if *has_ended => return Poll::Ready(None),
            Some(response) => response.poll_next_unpin(cx),
            None => {
                *has_ended = true;
                return Poll::Ready(Some(Err(misuse(CLOSED))));
            }
        };
        *has_ended = matches!(next, Poll::Ready(None));
        next
    }
}

impl<T: Send> Drop for Running<T> {
    fn drop(&mut self) {
        self.shared.task.take();
        self.shared.cancel();
    }
}
