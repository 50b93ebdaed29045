//! When `max_runtime` or `progress_timeout` ends a run.

use std::{sync::Arc, time::Duration};

use tokio::time::Instant;

use crate::{base::model::lease::Settings, lease::run_state::loss::Loss};

/// Only the server knows when a fenced pool was last used. So a run with one has this long to ask,
/// before the keeper ends it.
const POOL_QUERY_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) struct TimeLimits {
    settings: Settings,
    started: Instant,
    /// `None` unless the job's body is running.
    progress: Option<Progress>,
}

struct Progress {
    at: Instant,
    what: Arc<str>,
}

impl TimeLimits {
    pub(super) fn new(settings: Settings, started: Instant) -> Self {
        Self { settings, started, progress: None }
    }

    pub(super) fn start_body(&mut self) {
        let start = || Progress { at: Instant::now(), what: "its start".into() };
        self.progress = self.settings.progress_timeout.map(|_| start());
    }

    pub(super) fn end_body(&mut self) {
        self.progress = None;
    }

    pub(super) fn lift_max_runtime(&mut self) {
        self.settings.max_runtime = None;
    }

    pub(super) fn note_progress(&mut self, at: Instant, what: Arc<str>) {
        if let Some(last) = self.progress.as_mut().filter(|last| last.at <= at) {
            *last = Progress { at, what };
        }
    }

    /// No limit ends the run before this time.
    pub(super) fn earliest_end(&self) -> Option<Instant> {
        let silence = self.end_of_silence().and_then(|end| end.checked_add(self.query_timeout()));
        self.end_of_runtime().into_iter().chain(silence).min()
    }

    /// When the timeout ends, unless the job shows progress first.
    pub(super) fn end_of_silence(&self) -> Option<Instant> {
        let timeout = self.settings.progress_timeout?;
        self.progress.as_ref().map_or_else(Instant::now, |last| last.at).checked_add(timeout)
    }

    pub(super) fn exceeded(&self) -> Option<Loss> {
        let now = Instant::now();
        if self.end_of_runtime().is_some_and(|end| end <= now) {
            return self.settings.max_runtime.map(Loss::Overrun);
        }
        self.stall_at(now.checked_sub(self.query_timeout())?)
    }

    /// Set if `progress_timeout` had passed at this time.
    pub(super) fn stall_at(&self, time: Instant) -> Option<Loss> {
        let last = self.progress.as_ref()?.what.clone();
        let timeout = self.settings.progress_timeout?;
        (self.end_of_silence()? <= time).then_some(Loss::Stalled { timeout, last })
    }

    fn end_of_runtime(&self) -> Option<Instant> {
        self.started.checked_add(self.settings.max_runtime?)
    }

    fn query_timeout(&self) -> Duration {
        if self.settings.fenced_pool { POOL_QUERY_TIMEOUT } else { Duration::ZERO }
    }
}
