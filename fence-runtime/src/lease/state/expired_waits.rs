//! Which jobs keep leaving a task with their fenced pool, so that a wait for it is pointless.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

/// After this many expired waits in a row, the job is taken to leave a task that never ends.
const MAX_EXPIRED: u8 = 3;

/// How many waits of each job have expired in a row.
#[derive(Default)]
pub(crate) struct ExpiredWaits(Mutex<HashMap<Arc<str>, u8>>);

impl ExpiredWaits {
    fn counts(&self) -> MutexGuard<'_, HashMap<Arc<str>, u8>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn has_given_up(&self, job: &str) -> bool {
        self.counts().get(job).is_some_and(|count| *count >= MAX_EXPIRED)
    }

    pub(crate) fn add(&self, job: &Arc<str>) {
        let mut counts = self.counts();
        let count = counts.entry(job.clone()).or_default();
        *count = count.saturating_add(1);
    }

    pub(crate) fn reset(&self, job: &str) {
        self.counts().remove(job);
    }
}
