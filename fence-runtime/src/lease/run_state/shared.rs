//! The one lock around a run's state. Logs, metrics and wakers are users' code, so they run only
//! after the state is unlocked.

use std::{
    mem,
    sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError},
};

use tokio::{sync::Notify, task::coop::cooperative};
use tracing::{debug, info, warn};

use super::{Event, Loss, Notice, RunState, TxState, transitions::fail_own_tests};
use crate::{
    base::{
        model::{
            lease::{FenceToken, LeaseName},
            run_info::RunInfo,
        },
        telemetry::Telemetry,
    },
    db::Identity,
};

/// Log filters name this target, so it does not follow the module path.
const TARGET: &str = "fence_runtime::term";

type Callback = Box<dyn Fn() + Send + Sync>;

pub(crate) struct SharedState {
    state: Mutex<RunState>,
    /// For a loss or a pause. Every job waits on this, so transactions must not wake it.
    interrupted: Notify,
    retired: Notify,
    on_loss: OnceLock<Callback>,
    lease: LeaseName,
    token: FenceToken,
    job: Arc<str>,
    pub(crate) telemetry: Telemetry,
}

impl SharedState {
    pub(crate) fn new(id: &Identity, info: &RunInfo, telemetry: Telemetry) -> Self {
        Self {
            state: Mutex::new(RunState::new(info.work_key.is_some())),
            interrupted: Notify::new(),
            retired: Notify::new(),
            on_loss: OnceLock::new(),
            lease: id.name.clone(),
            token: id.token,
            job: info.job.clone(),
            telemetry,
        }
    }

    pub(crate) fn read<T>(&self, read: impl FnOnce(&RunState) -> T) -> T {
        read(&self.lock())
    }

    pub(crate) fn update<T>(&self, change: impl FnOnce(&mut RunState) -> T) -> T {
        let mut state = self.lock();
        let result = change(&mut state);
        let notices = mem::take(&mut state.notices);
        drop(state);
        for notice in notices {
            self.announce(notice);
        }
        result
    }

    pub(crate) fn apply(&self, event: Event) {
        self.update(|state| state.apply(event));
    }

    pub(crate) fn retire(&self, tx: TxState) {
        self.update(|state| state.retire(tx));
        self.retired.notify_waiters();
    }

    /// Calls `callback` when the lease is lost, or now if it already is. It may be called again.
    /// Only a run's first callback is kept.
    pub(crate) fn on_loss(&self, callback: Callback) {
        let callback = self.on_loss.get_or_init(|| callback);
        if self.read(|state| state.loss().is_some()) {
            callback();
        }
    }

    /// This and the next use tokio's budget, so that a job's loop around them yields.
    pub(crate) async fn lost(&self) {
        cooperative(self.until(&self.interrupted, |state| state.loss().is_some())).await;
    }

    pub(crate) async fn paused(&self) {
        cooperative(self.until(&self.interrupted, RunState::is_paused)).await;
    }

    pub(crate) async fn settled(&self) {
        self.until(&self.retired, RunState::is_settled).await;
    }

    pub(crate) async fn completed(&self) {
        self.until(&self.retired, RunState::is_completed).await;
    }

    pub(crate) async fn inspected(&self) {
        self.until(&self.retired, |state| !state.is_inspecting()).await;
    }

    async fn until(&self, changes: &Notify, holds: fn(&RunState) -> bool) {
        loop {
            // Created before the check, so that it misses no change.
            let changed = changes.notified();
            if self.read(holds) {
                return;
            }
            changed.await;
        }
    }

    fn announce(&self, notice: Notice) {
        let Self { lease, token, .. } = self;
        let job = &*self.job;
        match notice {
            Notice::Lost(loss) => {
                if let Some(callback) = self.on_loss.get() {
                    callback();
                }
                // Giving way to a newer generation is normal.
                if loss != Loss::Outdated {
                    self.telemetry.lease_lost(&self.job);
                }
                self.interrupted.notify_waiters();
                warn!(target: TARGET, %lease, %token, job, loss = loss.to_string(), "lease lost");
            }
            Notice::Paused(reason) => {
                self.interrupted.notify_waiters();
                info!(target: TARGET, %lease, job, reason, "paused: the run is told to stop");
            }
            Notice::Completed => debug!(target: TARGET, %lease, %token, "lease released"),
            Notice::StaleWrite => self.telemetry.stale_write(&self.job),
            Notice::UnknownCommit => self.telemetry.unknown_commit(&self.job),
            Notice::Impossible(transition) => fail_own_tests(&transition),
        }
    }

    fn lock(&self) -> MutexGuard<'_, RunState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
