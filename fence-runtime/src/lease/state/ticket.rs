//! The drop guard through which a transaction reports to its run's state.

use std::sync::Arc;

use super::active_run::Run;
#[cfg(feature = "testing")]
use super::injector::Hooks;
use crate::lease::run_state::{
    AdmissionRequest, Refusal, RunState, Stage, TxEnd, TxEvent, TxState, loss::Loss,
};

/// A transaction holds one ticket from the job's call until its outcome is known. Clean-up that
/// outlives it in the background takes a ticket of its own, so that the run waits for it.
pub(crate) struct Ticket {
    run: Arc<Run>,
    /// `None` only while the ticket is being dropped.
    tx: Option<TxState>,
    #[cfg(feature = "testing")]
    pub(crate) hooks: Hooks,
}

impl Ticket {
    pub(crate) fn new(run: &Arc<Run>, stage: Stage) -> Self {
        Self {
            run: run.clone(),
            tx: Some(run.state.update(|state| state.issue(stage))),
            #[cfg(feature = "testing")]
            hooks: Hooks::default(),
        }
    }

    pub(crate) fn run(&self) -> &Arc<Run> {
        &self.run
    }

    pub(crate) fn admit(&mut self, request: AdmissionRequest) -> Result<(), Refusal> {
        // The keeper may not have noticed the overrun yet.
        if matches!(request, AdmissionRequest::Effect(_) | AdmissionRequest::Begin)
            && let Some(overrun) = self.run.lease.overrun()
        {
            self.run.lease.lose(overrun);
        }
        self.update(|state, tx| state.admit(tx, request))
    }

    /// See [`RunState::reject`].
    pub(crate) fn reject(&mut self, loss: Loss) -> Refusal {
        self.update(|state, tx| state.reject(tx, loss))
    }

    pub(crate) fn advance(&mut self, event: TxEvent) {
        if matches!(event, TxEvent::Ended(TxEnd::Committed(_))) {
            self.run.lease.note_progress("a commit");
        }
        self.update(|state, tx| state.advance(tx, event));
    }

    pub(crate) fn end(&mut self, end: TxEnd) {
        self.advance(TxEvent::Ended(end));
    }

    /// The job needs no transaction after all, as for a step that is already recorded.
    #[cfg(feature = "steps")]
    pub(crate) fn withdraw(mut self) {
        self.end(TxEnd::RolledBack);
    }

    /// Drops the ticket, and then lets the test kit pause the run.
    pub(crate) async fn finish(mut self) {
        self.retire();
        #[cfg(feature = "testing")]
        std::mem::take(&mut self.hooks).after().await;
    }

    fn retire(&mut self) {
        if let Some(tx) = self.tx.take() {
            self.run.state.retire(tx);
        }
    }

    fn update<T>(&mut self, change: impl FnOnce(&mut RunState, &mut TxState) -> T) -> T {
        let tx = self.tx.as_mut().expect("a ticket has its transaction until it is dropped");
        self.run.state.update(|state| change(state, tx))
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        self.retire();
    }
}
