//! Starts a task on the runtime that built the fence, because the caller's may end first. actix-web
//! stops the runtimes of its workers before `main` can call `shutdown`.

use std::{
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use futures_util::FutureExt;
use tokio::{
    runtime::{Handle, RuntimeFlavor},
    sync::oneshot,
    time::timeout,
};
use tracing::warn;

/// A runtime that has not started a task by then is taken to be one that no thread drives.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// Calls `spawn` inside the runtime `own`, or inside the caller's if `own` cannot run the task.
pub(super) fn spawn_on(own: &Handle, spawn: Box<dyn FnOnce() + Send>) {
    let caller = Handle::current();
    // `block_in_place` works in a job only while it stays on a multi-threaded runtime.
    let would_lose_threads = own.runtime_flavor() == RuntimeFlavor::CurrentThread
        && caller.runtime_flavor() != RuntimeFlavor::CurrentThread;
    if caller.id() == own.id() || would_lose_threads {
        return spawn();
    }

    let spawn = Arc::new(Mutex::new(Some(spawn)));
    let claim = move || spawn.lock().unwrap_or_else(PoisonError::into_inner).take();
    let claim_for_own = claim.clone();
    // A runtime that has shut down drops the task, and with it the sender.
    let (responding, responded) = oneshot::channel::<()>();
    let on_own = async move {
        if let Some(spawn) = claim_for_own() {
            spawn();
        }
        drop(responding);
    };
    own.spawn(on_own.boxed());
    let on_caller = async move {
        let is_silent = timeout(RESPONSE_TIMEOUT, responded).await.is_err();
        let Some(spawn) = claim() else { return };
        if is_silent {
            warn!(
                "the runtime that built the fence is blocked or not running, so this job starts \
                 on its caller's runtime, and is dropped if that ends"
            );
        }
        spawn();
    };
    caller.spawn(on_caller.boxed());
}
