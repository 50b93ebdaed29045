//! A run of this process that holds a lease for which others here may be waiting. Its end is known
//! at once, so those need not each ask the database for it.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use tokio::time::Instant;

use crate::lease::keeper::held_lease::HeldLease;

/// For how long one response serves all waiting runs of a job. Their queries then only serve to
/// notice a revocation, a pause, or work that is done.
const SHARED_FOR: Duration = Duration::from_millis(500);

#[derive(Default)]
pub(super) struct OwnHolder {
    lease: Weak<HeldLease>,
    /// When a run of each job last found the lease held and its job not paused.
    asked: Vec<(Arc<str>, Instant)>,
}

/// What a query now would most likely find.
pub(crate) struct StillHeld {
    pub(crate) token: i64,
    /// The age of the response that shows it.
    pub(crate) age: Duration,
}

impl OwnHolder {
    pub(super) fn acquired(&mut self, lease: &Arc<HeldLease>, job: &Arc<str>) {
        self.lease = Arc::downgrade(lease);
        self.found(lease.id.token.get(), job);
    }

    /// A run of this job has found the lease held under this token.
    pub(super) fn found(&mut self, token: i64, job: &Arc<str>) {
        match self.lease.upgrade().map(|lease| lease.id.token.get()) {
            Some(own) if own == token => {
                self.asked.retain(|(other, at)| other != job && at.elapsed() < SHARED_FOR);
                self.asked.push((job.clone(), Instant::now()));
            }
            // The run has lost the lease, and may not know that yet.
            Some(own) if own < token => self.lease = Weak::new(),
            _ => {}
        }
    }

    pub(super) fn still_held(&self, job: &str) -> Option<StillHeld> {
        let is_live = |lease: &Arc<HeldLease>| !lease.is_releasing() && lease.loss().is_none();
        let token = self.lease.upgrade().filter(is_live)?.id.token.get();
        let (_, asked_at) = self.asked.iter().find(|(other, _)| **other == *job)?;
        Some(StillHeld { token, age: asked_at.elapsed() }).filter(|held| held.age < SHARED_FOR)
    }
}
