//! What the runs of a fence share with its pruning task.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::{sync::Notify, task::JoinHandle, time::timeout};

use crate::base::{limits::TASK_END_TIMEOUT, model::lease::LeaseName};

#[derive(Default)]
pub(crate) struct Pruning {
    /// Ends the task's start delay.
    pub(crate) wake: Arc<Notify>,
    /// Wakes a task that is waiting when a run starts or a scheduler polls.
    pub(crate) activity: Arc<Notify>,
    inner: Mutex<Inner>,
}

#[derive(Default)]
struct Inner {
    task: Option<JoinHandle<()>>,
    runs: u64,
    /// The lease and the work key of a random one of these runs.
    sample: Option<(LeaseName, Arc<str>)>,
    is_long_lived: bool,
}

impl Pruning {
    /// Also replaces a task whose runtime has ended.
    pub(crate) fn start(&self, spawn: impl FnOnce(Arc<Notify>) -> JoinHandle<()>) {
        let mut inner = self.lock();
        if inner.task.as_ref().is_none_or(JoinHandle::is_finished) {
            (inner.task, inner.is_long_lived) = (Some(spawn(self.wake.clone())), false);
        }
    }

    /// Ends the task, for a shutdown.
    pub(crate) async fn stop(&self) {
        let task = self.lock().task.take();
        if let Some(task) = task {
            task.abort();
            // Its runtime may no longer be driven.
            let _ = timeout(TASK_END_TIMEOUT, task).await;
        }
    }

    pub(crate) fn note_activity(&self) {
        self.activity.notify_waiters();
    }

    pub(crate) fn count_run(&self, lease: &LeaseName, work_key: Option<&Arc<str>>) {
        self.note_activity();
        let mut inner = self.lock();
        inner.runs += 1;
        if let Some(key) = work_key.filter(|_| fastrand::u64(..inner.runs) == 0) {
            inner.sample = Some((lease.clone(), key.clone()));
        }
    }

    pub(crate) fn take_runs(&self) -> u64 {
        std::mem::take(&mut self.lock().runs)
    }

    pub(crate) fn sample(&self) -> Option<(LeaseName, Arc<str>)> {
        self.lock().sample.clone()
    }

    /// From now on, scheduled runs leave pruning to the task.
    pub(crate) fn mark_long_lived(&self) {
        self.lock().is_long_lived = true;
    }

    pub(crate) fn is_long_lived(&self) -> bool {
        self.lock().is_long_lived
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.task.iter().for_each(JoinHandle::abort);
    }
}
