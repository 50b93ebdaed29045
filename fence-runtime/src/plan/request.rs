//! A trigger, a rerun or a retry, and what a scheduler does with it.

use std::sync::Arc;

use uuid::Uuid;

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
        status_names::RequestKind,
        work::{Policy, Required},
    },
};

/// Starts the ID of a retry. It sorts after the UUIDs of other requests.
pub(crate) const RETRY: &str = "retry-";

/// All operators give the retry of an occurrence the same ID, so it is stored once. Those of one
/// job and lease sort together, oldest first.
pub(crate) fn retry_id(lease: &str, job: &str, due_at: i64) -> String {
    let hash = Uuid::new_v5(&Uuid::NAMESPACE_OID, format!("{lease}\n{job}").as_bytes());
    format!("{RETRY}{:024x}-{due_at:018}", hash.as_u128() >> 32)
}

/// Sorts after all retries of the job and lease that this ID is for.
pub(crate) fn after_retries_like(id: &str) -> String {
    format!("{}.", id.rsplit_once('-').filter(|it| it.0.len() > RETRY.len()).map_or(id, |it| it.0))
}

/// A stored request.
#[derive(Clone, Debug)]
pub(crate) struct Request {
    pub(crate) id: String,
    pub(crate) lease: LeaseName,
    pub(crate) job: Arc<str>,
    pub(crate) kind: RequestKind,
    /// It is a rerun of work that was done when it was requested. Any other request is dropped if a
    /// retry completes its work first.
    pub(crate) repeats: bool,
    pub(crate) work_key: Arc<str>,
    /// What `Admin` found for the key. See [`Ledger::find`].
    pub(crate) recorded: Times,
    pub(crate) requested_at: i64,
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
        let is_listed = owed.iter().any(|it| it.period_of(&self.work_key).is_some());
        if self.kind == RequestKind::Retry && !is_listed {
            return Ok(Verdict::Cancel("its work is no longer unfinished"));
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
