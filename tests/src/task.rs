//! [`tokio::spawn`] for the tests. tokio's own is compiled anew for each type of future, which
//! makes some hundred functions each time.

use std::{
    any::Any,
    marker::PhantomData,
    pin::Pin,
    task::{Context, Poll},
};

use futures_util::{FutureExt, future::BoxFuture};
use tokio::task::JoinError;

type Output = Box<dyn Any + Send>;

/// As [`tokio::task::JoinHandle`].
pub struct JoinHandle<T>(tokio::task::JoinHandle<Output>, PhantomData<fn() -> T>);

/// As [`tokio::spawn`].
pub fn spawn<T: Send + 'static>(future: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    JoinHandle(spawn_boxed(Box::pin(async { Box::new(future.await) as Output })), PhantomData)
}

fn spawn_boxed(future: BoxFuture<'static, Output>) -> tokio::task::JoinHandle<Output> {
    tokio::spawn(future)
}

impl<T> JoinHandle<T> {
    /// Drops the task's future at its next await.
    pub fn abort(&self) {
        self.0.abort();
    }

    /// Whether the task has ended.
    pub fn is_finished(&self) -> bool {
        self.0.is_finished()
    }
}

impl<T: 'static> Future for JoinHandle<T> {
    type Output = Result<T, JoinError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        self.0.poll_unpin(context).map_ok(|output| *output.downcast().expect("the task's type"))
    }
}
