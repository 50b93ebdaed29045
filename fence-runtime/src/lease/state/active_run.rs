//! A run that has acquired its lease, as its context, its transactions and its caller share it.

use std::sync::{Arc, OnceLock, Weak, atomic::AtomicBool};

use futures_util::future::BoxFuture;
use tokio::{
    sync::oneshot,
    time::{Instant, sleep},
};

use super::{shared::FenceState, workers::OwnCommits};
use crate::{
    base::{
        model::run_info::RunInfo,
        telemetry::{Telemetry, reporting::Reporting},
    },
    db::Identity,
    lease::{
        keeper::{
            Ending, Keeper,
            held_lease::{Grant, HeldLease},
        },
        run_state::shared::SharedState,
    },
};

pub(crate) struct Run {
    pub(crate) id: Identity,
    pub(crate) info: RunInfo,
    pub(crate) reporting: Reporting,
    /// An earlier attempt at its work has used steps.
    pub(crate) has_earlier_steps: bool,
    /// An earlier run may have left sessions of a fenced pool.
    pub(crate) may_follow_sessions: bool,
    /// Set once the job has asked for a fenced pool. Its context owns the pools.
    pub(crate) pools: OnceLock<Weak<dyn Pools>>,
    pub(crate) lease: Arc<HeldLease>,
    pub(crate) state: Arc<SharedState>,
    pub(crate) commits: OwnCommits,
    /// When the job's body may start, if it must wait for its period's last transactions.
    pub(crate) starts_at: Option<Instant>,
    /// Set when the job's body ends or begins to linger, whichever comes first.
    pub(crate) body_end: OnceLock<BodyEnd>,
    /// The texts of the sources of the error that the job has returned, with any secrets.
    pub(crate) error_sources: OnceLock<Vec<String>>,
    /// The test kit may drop it, to simulate a crash.
    pub(crate) is_under_test: AtomicBool,
}

#[derive(PartialEq, Eq)]
pub(crate) enum BodyEnd {
    InTime,
    /// The body was still running after both its completion and its time limit.
    Late,
}

impl Run {
    pub(crate) fn new(
        grant: Grant,
        info: RunInfo,
        reporting: Reporting,
        telemetry: Telemetry,
    ) -> Self {
        let id = grant.id.clone();
        let state = Arc::new(SharedState::new(&id, &info, telemetry));
        let lease = Arc::new(HeldLease::new(grant, &info, state.clone()));
        Self {
            has_earlier_steps: false,
            may_follow_sessions: false,
            pools: OnceLock::new(),
            error_sources: OnceLock::new(),
            id,
            info,
            reporting,
            lease,
            state,
            commits: OwnCommits::default(),
            starts_at: None,
            body_end: OnceLock::new(),
            is_under_test: false.into(),
        }
    }

    pub(crate) fn telemetry(&self) -> &Telemetry {
        &self.state.telemetry
    }

    /// Shows the keeper that the run's task is not blocked.
    pub(crate) async fn note_polls(&self) -> ! {
        loop {
            self.lease.polled();
            sleep(self.lease.settings.renewal_timeout()).await;
        }
    }

    /// Awaits a step that follows the job's body. It can take longer than a short TTL.
    pub(crate) async fn with_polls_noted<T>(&self, step: impl Future<Output = T>) -> T {
        tokio::select! {
            biased;
            result = step => result,
            never = self.note_polls() => never,
        }
    }
}

/// The keeper renews the run's lease until this is dropped, and then releases it. A fenced
/// transaction that is still open is kept safe by its lock, not by the lease.
pub(crate) struct Holding {
    run: Arc<Run>,
    keeper: Keeper,
    /// What the release stores. `None` if the job was never started.
    pub(crate) ending: Option<Box<Ending>>,
}

impl Holding {
    pub(crate) fn new(run: Run, keeper: Keeper) -> Self {
        keeper.renew(&run.lease);
        Self { run: Arc::new(run), keeper, ending: None }
    }

    pub(crate) fn run(&self) -> &Arc<Run> {
        &self.run
    }

    /// Resolves when the lease is released, or when that is no longer possible.
    pub(crate) async fn release(mut self) {
        if self.run.lease.is_released() {
            // The keeper only has to stop tracking the lease.
            return;
        }
        let (done, released) = oneshot::channel();
        self.keeper.release(&self.run.lease, self.ending.take(), Some(done));
        let _ = released.await;
    }
}

impl Drop for Holding {
    fn drop(&mut self) {
        self.keeper.release(&self.run.lease, self.ending.take(), None);
    }
}

/// A run's fenced pools, as its completion uses them.
pub(crate) trait Pools: Send + Sync {
    fn fence(&self) -> Arc<FenceState>;

    /// Returns at once. Runs the lease's `release` when the job's tasks have finished.
    fn release_after_tasks(self: Arc<Self>, release: BoxFuture<'static, ()>);
}
