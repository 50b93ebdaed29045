//! Why a run ends early while it still holds its lease: a pause, or its job's own decision.

use std::{
    collections::HashSet,
    sync::{Arc, MutexGuard, atomic::Ordering::SeqCst},
};

use tracing::info;

use super::{TARGET, Term, lock};
use crate::{
    limits::LONGEST_NOTE,
    model::{pauses::Pauses, run_end::Decision},
    telemetry::given_up::Expected,
    text::excerpt,
};

impl Term {
    /// Tells the job to stop if there is a reason for a pause.
    pub(crate) fn note_pause(&self, reason: Option<&str>) {
        let Some(reason) = reason.map(|it| excerpt(it, LONGEST_NOTE)) else { return };
        if self.pause.send_replace(Some(reason.clone())).is_none() {
            let (lease, job) = (&self.id.name, &*self.info.job);
            info!(target: TARGET, %lease, job, reason, "paused: the run is told to stop");
        }
    }

    /// The same, if everything or one of the job's names is paused.
    pub(crate) fn note_pauses(&self, pauses: &Pauses) {
        let mut names = [&self.info.job].into_iter().chain(&self.info.other_names);
        self.note_pause(names.find_map(|name| pauses.of(name)).map(String::as_str));
    }

    pub(crate) fn is_paused(&self) -> bool {
        self.pause.borrow().is_some()
    }

    /// Resolves when the run has learned of a pause.
    pub(crate) async fn paused(&self) {
        // The sender lives in `self`, so the channel cannot be closed.
        let _ = self.pause.subscribe().wait_for(Option::is_some).await;
    }

    /// Keeps the run from completing its work, whatever the job makes of a step that was not run.
    #[cfg(feature = "steps")]
    pub(crate) fn cut_short(&self) {
        self.is_cut_short.store(true, SeqCst);
    }

    pub(crate) fn is_cut_short(&self) -> bool {
        self.is_cut_short.load(SeqCst)
    }

    /// The latest decision counts, except that of two postponements the longer one does.
    pub(crate) fn decide(&self, decision: Option<Decision>) {
        let mut known = lock(&self.decision);
        *known = match (*known, decision) {
            (Some(Decision::Postpone(a)), Some(Decision::Postpone(b))) => {
                Some(Decision::Postpone(a.max(b)))
            }
            _ => decision,
        };
    }

    pub(crate) fn decision(&self) -> Option<Decision> {
        let own = *lock(&self.decision);
        own.or((!self.unstorable_steps().is_empty()).then_some(Decision::GiveUp))
    }

    /// The steps whose result could not be stored, and that have not succeeded since.
    pub(crate) fn unstorable_steps(&self) -> MutexGuard<'_, HashSet<Arc<str>>> {
        lock(&self.unstorable_steps)
    }

    pub(crate) fn expect_given_up(&self, event: Expected) {
        *lock(&self.given_up) = Some(event);
    }

    pub(crate) fn take_given_up(&self) -> Option<Expected> {
        lock(&self.given_up).take()
    }
}
