//! How the test kit stops a continuous job, and learns that the job is looking for that signal.

use std::sync::Arc;

use super::{Injector, Injectors};
use crate::{
    base::model::fault::{Fault, Point},
    lease::state::active_run::Run,
};

/// See [`Injectors::look_for_stop`].
pub(crate) struct Look(Arc<Injector>);

impl Drop for Look {
    fn drop(&mut self) {
        let has_seen_stop = self.0.update(|state| {
            state.open_looks -= 1;
            state.has_looked = true;
            let is_first = state.is_stopped && state.part == Part::BeforeStop;
            if is_first {
                state.part = Part::AfterStop;
                state.fenced = 0;
                state.reads = 0;
            }
            is_first
        });
        if has_seen_stop {
            self.0.reach_without_waiting(Point::Start);
        }
    }
}

/// The code that follows a loop has its own points, numbered anew, because the number of rounds
/// before it varies. Its `Point::Start` is the moment at which the job sees the stop.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Part {
    #[default]
    BeforeStop,
    AfterStop,
}

impl Injectors {
    /// The job checks whether it must stop, or waits for that, until the result is dropped.
    pub(crate) fn look_for_stop(&self, run: &Run) -> Option<Look> {
        let injector = self.of(run)?;
        injector.update(|state| state.open_looks += 1);
        Some(Look(injector))
    }
}

impl Injector {
    /// Whether a stop would keep the run from reaching the point of its fault.
    pub(crate) fn is_before_fault(&self) -> bool {
        let state = self.0.borrow();
        state.plan.is_some() && !state.has_reached_plan && state.planned_part == Part::BeforeStop
    }

    /// Whether the job has looked for a stop since the last call, or is waiting for one.
    pub(crate) fn take_look(&self) -> bool {
        self.update(|state| std::mem::take(&mut state.has_looked) || state.open_looks > 0)
    }

    /// Sets `ctx.stopping()`, and keeps only this many of the possible faults. The later ones
    /// belong to idle rounds of the job's loop.
    pub(crate) fn stop(&self, possible: usize) {
        self.update(|state| {
            state.is_stopped = true;
            state.possible.truncate(possible);
            state.guarded_commits.retain(|commit| {
                let Point::Commit(number) = *commit else { return false };
                state.possible.contains(&(Fault::Crash, Point::BeforeTransaction(number)))
            });
        });
        if let Some(run) = self.run() {
            run.lease.note_pause(Some("by the test kit"));
        }
    }

    pub(crate) fn is_stopped(&self) -> bool {
        self.0.borrow().is_stopped
    }

    pub(crate) fn possible_after_stop(&self) -> Vec<(Fault, Point)> {
        self.0.borrow().possible_after_stop.clone()
    }

    pub(crate) fn plan_in(&self, part: Part) {
        self.update(|state| state.planned_part = part);
    }
}
