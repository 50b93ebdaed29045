//! Tells the runs of a fence that it is shut down, and when the time is over that they have left.

use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tokio::{
    sync::watch,
    time::{Instant, timeout_at},
};

use crate::{base::limits::LONGEST_GRACE_PERIOD, lease::keeper::held_lease::HeldLease};

#[derive(Default)]
pub(crate) struct Stopping {
    /// When the grace period ends; `None` before the shutdown.
    end: watch::Sender<Option<Instant>>,
    dropped: Mutex<Vec<Arc<HeldLease>>>,
}

impl Stopping {
    /// Where the shutdown has begun already, the earlier end counts.
    pub(crate) fn begin(&self, grace_period: Duration) {
        let end = Instant::now() + grace_period.min(LONGEST_GRACE_PERIOD);
        self.end.send_modify(|known| *known = Some(known.map_or(end, |known| known.min(end))));
    }

    pub(crate) fn has_begun(&self) -> bool {
        self.end.borrow().is_some()
    }

    /// Resolves when the shutdown has begun.
    pub(crate) async fn begun(&self) {
        // The sender lives in `self`, so the channel cannot be closed.
        let _ = self.end.subscribe().wait_for(Option::is_some).await;
    }

    /// Resolves when the grace period is over.
    pub(crate) async fn over(&self) {
        let mut ends = self.end.subscribe();
        loop {
            let end = *ends.borrow_and_update();
            match end {
                None => _ = ends.changed().await,
                Some(end) if timeout_at(end, ends.changed()).await.is_err() => return,
                Some(_) => {}
            }
        }
    }

    /// The job of this lease has had its time, and is dropped now.
    pub(crate) fn note_dropped(&self, lease: &Arc<HeldLease>) {
        self.list().push(lease.clone());
    }

    /// The leases of all jobs that were dropped.
    pub(crate) fn dropped(&self) -> Vec<Arc<HeldLease>> {
        self.list().clone()
    }

    fn list(&self) -> MutexGuard<'_, Vec<Arc<HeldLease>>> {
        self.dropped.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
