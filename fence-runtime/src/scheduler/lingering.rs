//! Frees the slot and the job of a run that [lingers](crate::run::lingering), and lets it continue.

use std::sync::Arc;

use futures_util::FutureExt;
use tokio::sync::Semaphore;

use super::{
    core::Key,
    event_loop::{Response, Task},
    launch::Ran,
    planning::Candidate,
};
use crate::{lease::state::active_run::Run, run::lingering, work::job_spec::JobSpec};

/// How many runs can continue without a slot. Each may hold a socket, so further ones keep theirs.
pub(super) const MOST_WITHOUT_SLOT: usize = 64;

/// The permits to continue without a slot.
pub(super) struct LingeringRuns {
    permits: Arc<Semaphore>,
    limit: usize,
}

/// Watches one run from the scheduler's task, because the job may block its own.
pub(super) struct Watcher {
    permits: Arc<Semaphore>,
    key: Key,
    job: JobSpec,
    run: Arc<Run>,
}

impl LingeringRuns {
    pub(super) fn new(concurrency: usize) -> Self {
        // With one slot, jobs may rely on running alone.
        let limit = if concurrency == 1 { 0 } else { MOST_WITHOUT_SLOT };
        Self { permits: Arc::new(Semaphore::new(limit)), limit }
    }

    /// Whether [`MOST_WITHOUT_SLOT`] runs linger, so that further ones keep their slots.
    pub(super) fn are_at_limit(&self) -> bool {
        self.limit > 0 && self.permits.available_permits() == 0
    }

    /// `None` if the run keeps its place however long it takes.
    pub(super) fn watcher(&self, candidate: &Candidate<'_>, run: &Arc<Run>) -> Option<Watcher> {
        let can_lose_slot = run.lease.settings.has_time_limit() && !run.info.is_continuous;
        can_lose_slot.then(|| Watcher {
            permits: self.permits.clone(),
            key: candidate.key.clone(),
            job: candidate.job.clone(),
            run: run.clone(),
        })
    }
}

impl Watcher {
    /// Reports the run's end once: when `running` ends, or when it lingers. A second report would
    /// end the job's next run, which has the same key.
    pub(super) async fn watch<'a>(self, mut running: Task<'a>) -> Response<'a> {
        let Self { permits, key, job, run } = self;
        let permit = tokio::select! {
            biased;
            response = &mut running => return response,
            permit = lingering::detect(&run).then(|()| permits.acquire_owned()) => permit,
        };
        let rest = async move {
            let _permit = permit;
            running.await;
            Response::LingeringEnded
        };
        let has_succeeded = true;
        Response::Lingering { ran: Ran::new(key, job, &run, has_succeeded), rest: rest.boxed() }
    }
}
