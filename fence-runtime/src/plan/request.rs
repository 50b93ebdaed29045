//! A trigger or a rerun, and what a scheduler does with it.

use std::sync::Arc;

use super::{
    Chosen,
    lookup::{Found, Ledger},
    snapshot::{Snapshot, StateKey, Unit},
    unfinished::Owed,
};
use crate::{
    error::Error,
    model::{
        lease::LeaseName,
        period::Times,
        work::{Policy, Required},
    },
};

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
    /// What `Admin` found for the key. See [`Ledger::find`].
    pub(crate) recorded: Times,
    /// Since when its job has been retired.
    pub(crate) retired_at: Option<i64>,
}

pub(crate) enum Verdict {
    /// An extra run has no occurrence.
    Run(Option<Chosen>),
    /// The occurrence's first run goes first.
    Wait,
    Cancel(&'static str),
}

pub(crate) const NO_EXTRA_RUN: &str =
    "nothing is due, and a job with `required = true` has no extra runs";

impl Request {
    pub(crate) fn judge(
        &self,
        policy: &Policy,
        snapshot: &Snapshot,
        owed: &[Owed],
    ) -> Result<Verdict, Error> {
        if self.is_extra() {
            let is_allowed = policy.required != Required::Explicitly;
            return Ok(if is_allowed { Verdict::Run(None) } else { Verdict::Cancel(NO_EXTRA_RUN) });
        }
        Ok(match Ledger::new(snapshot, owed)?.find(&self.work_key, Some(self.recorded)) {
            Found::Assigned(chosen) => Verdict::Run(Some(chosen)),
            Found::Waiting(_) => Verdict::Wait,
            Found::Replaced => Verdict::Cancel("other occurrences cover its period"),
            Found::BeforeRegistration | Found::NeverDue => Verdict::Cancel("it was never due"),
        })
    }

    pub(crate) fn is_extra(&self) -> bool {
        matches!(Unit::parse(&self.work_key), Unit::Request(_))
    }

    pub(crate) fn state_key(&self) -> StateKey {
        let unit = Unit::Request(self.id.clone());
        StateKey { lease: self.lease.clone(), job: self.job.clone(), unit }
    }
}
