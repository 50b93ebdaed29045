//! What the database holds about one unit of work at one moment.

use std::sync::Arc;

use crate::model::lease::LeaseName;

/// The `unit` of a schedule's state row.
pub(crate) const SCHEDULE: &str = "schedule";

/// The primary key of a state row.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct StateKey {
    pub(crate) lease: LeaseName,
    pub(crate) job: Arc<str>,
    pub(crate) unit: String,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Snapshot {
    pub(crate) now: i64,
    pub(crate) lease: Option<LeaseState>,
    pub(crate) state: Option<State>,
    /// Includes the record of the state's `work_key`, if there is one.
    pub(crate) completions: Vec<Completion>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct LeaseState {
    pub(crate) token: i64,
    pub(crate) owner: String,
    /// 0 after a release.
    pub(crate) until: i64,
    pub(crate) is_paused: bool,
    /// Its last holder released it.
    pub(crate) is_released: bool,
}

/// A row of `fenced_job_state`. Its migration describes the columns.
#[derive(Clone, Debug, Default)]
pub(crate) struct State {
    pub(crate) revision: String,
    pub(crate) schedule: Option<String>,
    pub(crate) checkpoint: Option<String>,
    pub(crate) next_at: Option<i64>,
    pub(crate) skipped: Option<String>,
    pub(crate) given_up: Option<String>,
    pub(crate) work_key: Option<String>,
    pub(crate) owner: Option<String>,
    pub(crate) attempts: i64,
    pub(crate) backoff: i64,
    pub(crate) retry_at: i64,
    /// `None` while the attempt runs, and if it was lost.
    pub(crate) succeeded: Option<bool>,
}

/// A completion record.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Completion {
    pub(crate) key: String,
    pub(crate) token: i64,
    pub(crate) done_at: i64,
}

/// How far the clock may step back before stored times stop counting.
pub(crate) const CLOCK_TOLERANCE: i64 = 60_000_000;

impl Snapshot {
    /// The expiry of the latest attempt's lease, if that attempt has not ended.
    fn attempt_expiry(&self) -> Option<i64> {
        let (lease, state) = self.lease.as_ref().zip(self.state.as_ref())?;
        let is_open = state.succeeded.is_none() && state.owner.as_ref() == Some(&lease.owner);
        is_open.then_some(lease.until)
    }

    pub(crate) fn is_running(&self) -> bool {
        self.attempt_expiry().is_some_and(|until| until > self.now)
    }

    /// When the latest attempt may be retried. The delay of a lost run starts at its expiry.
    pub(super) fn retry_at(&self) -> i64 {
        let Some(state) = &self.state else { return 0 };
        let ended = state.retry_at.saturating_sub(state.backoff);
        let ended = ended.max(self.attempt_expiry().unwrap_or(0));
        match ended > self.now.saturating_add(CLOCK_TOLERANCE) {
            true => 0,
            false => ended.saturating_add(state.backoff),
        }
    }

    pub(super) fn completion(&self, key: &str) -> Option<&Completion> {
        self.completions.iter().find(|completion| completion.key == key)
    }
}
