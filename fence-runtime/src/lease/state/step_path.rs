//! The steps that a run under test executes, and which of them follow the error of an effect.
#![cfg_attr(not(feature = "steps"), allow(dead_code))]

use std::sync::Arc;

#[derive(Clone, Default)]
pub(crate) struct StepPath {
    /// The steps, batches and effects that had no final record, in the order of their start.
    pub(crate) started: Vec<Arc<str>>,
    /// The effects that have not succeeded since their error.
    failures: Vec<FailedEffect>,
}

#[derive(Clone)]
struct FailedEffect {
    name: Arc<str>,
    steps_before: usize,
    precedes_transaction: bool,
}

/// What a run has done after the error of an effect: plain transactions, or these steps.
pub(crate) struct Detour {
    pub(crate) effect: Arc<str>,
    pub(crate) steps: Vec<Arc<str>>,
}

impl StepPath {
    pub(crate) fn effect_failed(&mut self, name: &Arc<str>) {
        self.failures.push(FailedEffect {
            name: name.clone(),
            steps_before: self.started.len(),
            precedes_transaction: false,
        });
    }

    pub(crate) fn effect_succeeded(&mut self, name: &Arc<str>) {
        self.failures.retain(|failure| failure.name != *name);
    }

    pub(crate) fn transaction_begun(&mut self) {
        for failure in &mut self.failures {
            failure.precedes_transaction = true;
        }
    }

    pub(crate) fn detour(&self) -> Option<Detour> {
        let failure = self.failures.first()?;
        let later = self.started.iter().skip(failure.steps_before);
        let steps = Vec::from_iter(later.filter(|step| **step != failure.name).cloned());
        failure.precedes_transaction.then(|| Detour { effect: failure.name.clone(), steps })
    }
}

impl Detour {
    /// The failure of a test whose job has run `step` only because the effect had failed.
    pub(crate) fn explain(&self, step: &str) -> String {
        format!(
            "the step {step:?} follows an error of the effect {:?}. That error is not recorded, so \
             the effect can still succeed in a retry. Return the error from the job, or make it \
             part of the effect's result, as in `Ok(Err(refusal))`",
            self.effect
        )
    }
}
