//! Lets several tokio runtimes share connections.
//!
//! A socket works only while the runtime on which it was opened is running, and a worker of
//! actix-web can stop at any time. So a connection that is opened outside the fence's own runtime
//! gets its I/O events from this thread, and any runtime can reuse it. A service with one runtime
//! never starts the thread.

use std::{
    future::poll_fn,
    io,
    pin::pin,
    sync::{Arc, Mutex, PoisonError},
};

use tokio::{
    runtime::{Builder, Handle},
    sync::oneshot,
};

/// The thread ends when the fence and all connections have dropped this.
pub(super) struct IoThread {
    pub(super) runtime: Handle,
    _stop: oneshot::Sender<()>,
}

impl IoThread {
    /// Returns the thread in `known`, or starts a new one.
    pub(super) fn get(known: &Mutex<Option<Arc<Self>>>) -> io::Result<Arc<Self>> {
        let mut known = known.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(running) = known.clone() {
            return Ok(running);
        }
        let started = Arc::new(Self::start()?);
        *known = Some(started.clone());
        Ok(started)
    }

    /// The runtime is built on its thread, because dropping one in async code would panic.
    fn start() -> io::Result<Self> {
        let (stop, stopped) = oneshot::channel();
        let (report, built) = std::sync::mpsc::channel();
        std::thread::Builder::new().name("fence-io".into()).spawn(move || {
            match Builder::new_current_thread().enable_all().build() {
                Ok(runtime) => {
                    let _ = report.send(Ok(runtime.handle().clone()));
                    let _ = runtime.block_on(stopped);
                }
                Err(error) => drop(report.send(Err(error))),
            }
        })?;
        Ok(Self { runtime: built.recv().map_err(io::Error::other)??, _stop: stop })
    }
}

/// Awaits `work` in the caller's task. Its new sockets and tasks belong to `thread`, if given.
pub(super) async fn opening_on<T>(thread: Option<&IoThread>, work: impl Future<Output = T>) -> T {
    let mut work = pin!(work);
    poll_fn(|cx| {
        let _inside = thread.map(|thread| thread.runtime.enter());
        work.as_mut().poll(cx)
    })
    .await
}
