//! A trigger or a rerun, and the period with which it runs.

use std::sync::Arc;

use super::{
    Plan, Times,
    checkpoint::{Checkpoint, Status},
    clock_jump::BEFORE_REGISTRATION,
    snapshot::{Snapshot, StateKey},
};
use crate::model::lease::LeaseName;

/// A stored trigger or rerun.
#[derive(Clone, Debug)]
pub(crate) struct Request {
    pub(crate) id: String,
    pub(crate) lease: LeaseName,
    pub(crate) job: Arc<str>,
    pub(crate) is_rerun: bool,
    /// It is a rerun of work that was done when it was requested. Any other request is dropped if a
    /// retry completes its work first.
    pub(crate) repeats: bool,
    pub(crate) work_key: Arc<str>,
    pub(crate) times: Times,
    pub(crate) previous_key: Option<String>,
}

impl Request {
    /// Takes the period from a plan for the job's schedule, which may have been edited since the
    /// request. Returns false if the occurrence's first run is still to come, and must go first.
    pub(crate) fn align(&mut self, snapshot: &Snapshot, plan: &Plan) -> bool {
        let parse = |text: &Option<String>| Checkpoint::parse(text.as_deref()?);
        let stored = snapshot.state.as_ref().and_then(|state| parse(&state.checkpoint));
        let Some((stored, planned)) = stored.zip(parse(&plan.update.checkpoint)) else {
            return true;
        };
        let entry = planned.entry(&self.work_key);
        let skip = plan.update.skips.iter().find(|skip| *skip.key == *self.work_key);
        self.times =
            entry.map(|it| it.times()).or(skip.and_then(|it| it.times)).unwrap_or(self.times);
        let is_unsettled = !self.repeats && self.times[1] > planned.settled_at;
        let own = entry.filter(|it| plan.update.schedule.as_ref() == Some(&it.schedule));
        if own.is_some_and(|it| it.status == Status::Open && stored.entry(&it.key).is_none()) {
            return false;
        }
        if is_unsettled && own.is_none() && entry.is_none_or(|it| it.status != Status::Done) {
            // An occurrence of the current schedule covers this time.
            self.times[0] = self.times[1];
        }
        self.previous_key = planned.key_at(self.times[0]);
        true
    }

    /// False for an extra run, and for an occurrence that another one has replaced.
    pub(crate) fn has_period(&self) -> bool {
        self.times[0] < self.times[1]
    }

    pub(crate) fn state_key(&self) -> StateKey {
        let unit = format!("request/{}", self.id);
        StateKey { lease: self.lease.clone(), job: self.job.clone(), unit }
    }
}

/// The period with which an occurrence was attempted, if the state still has it.
pub(crate) fn period_of(snapshot: &Snapshot, key: &str) -> Option<Times> {
    let checkpoint = Checkpoint::parse(snapshot.state.as_ref()?.checkpoint.as_deref()?)?;
    checkpoint.entry(key).filter(|entry| entry.attempts > 0).map(|entry| entry.times())
}

/// Whether a stored checkpoint shows that its job did not exist at this time.
pub(crate) fn predates_job(checkpoint: &str, at: i64) -> bool {
    let gaps = Checkpoint::parse(checkpoint).unwrap_or_default().gaps;
    gaps.iter().any(|(after, before)| *after == BEFORE_REGISTRATION && at < *before)
}
