//! What the database holds about one unit of work at one moment.

use std::{fmt, sync::Arc};

use super::{HAS_STEPS, INVALID};
use crate::model::{lease::LeaseName, run_end::outcome::SUCCEEDED};

/// What a state row is about.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Unit {
    Schedule,
    /// The attempts at a key outside a schedule. It is empty for a job without keys.
    Work(String),
    /// The attempts of the request with this ID.
    Request(String),
    /// An occurrence that is listed as unfinished.
    Unfinished(String),
    /// Several of them, from this key on.
    Range(String),
}

impl Unit {
    pub(crate) fn once_key(&self) -> Option<&str> {
        if let Self::Work(key) = self {
            Some(key.as_str()).filter(|key| !key.is_empty())
        } else {
            None
        }
    }

    pub(crate) fn parse(text: &str) -> Self {
        match text.split_once('/') {
            None if text == "schedule" => Self::Schedule,
            Some(("request", id)) => Self::Request(id.into()),
            Some(("unfinished", key)) => Self::Unfinished(key.into()),
            Some(("unfinished-range", key)) => Self::Range(key.into()),
            _ => Self::Work(text.strip_prefix("work/").unwrap_or(text).into()),
        }
    }
}

impl fmt::Display for Unit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Schedule => f.write_str("schedule"),
            Self::Work(key) => write!(f, "work/{key}"),
            Self::Request(id) => write!(f, "request/{id}"),
            Self::Unfinished(key) => write!(f, "unfinished/{key}"),
            Self::Range(key) => write!(f, "unfinished-range/{key}"),
        }
    }
}

/// The primary key of a state row.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct StateKey {
    pub(crate) lease: LeaseName,
    pub(crate) job: Arc<str>,
    pub(crate) unit: Unit,
}

impl StateKey {
    pub(crate) fn schedule(lease: &LeaseName, job: &Arc<str>) -> Self {
        Self { lease: lease.clone(), job: job.clone(), unit: Unit::Schedule }
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Snapshot {
    pub(crate) now: i64,
    pub(crate) lease: Option<LeaseState>,
    pub(crate) state: Option<State>,
    /// Includes the record of the state's `work_key`, if there is one.
    pub(crate) completions: Vec<Completion>,
    /// Empty unless they were read.
    pub(crate) others: Others,
    /// Those of them that another lease shows to be this job. Empty unless they were read.
    pub(crate) former_names: Vec<super::PossibleName>,
}

/// The same unit under the lease's other jobs: each job's name, with a part of its row.
pub(crate) type Others = Vec<(Arc<str>, State)>;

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
    pub(crate) settled_at: Option<i64>,
    pub(crate) next_at: Option<i64>,
    pub(crate) backlog: i64,
    pub(crate) skipped: Option<String>,
    pub(crate) given_up: Option<String>,
    pub(crate) work_key: Option<String>,
    pub(crate) owner: Option<String>,
    pub(crate) attempts: i64,
    pub(crate) backoff: i64,
    pub(crate) retry_at: i64,
    /// `None` while the attempt runs, and if it was lost.
    pub(crate) outcome: Option<String>,
}

impl State {
    pub(crate) fn has_succeeded(&self) -> bool {
        self.outcome.as_deref() == Some(SUCCEEDED)
    }

    pub(crate) fn is_dismissed(&self) -> bool {
        self.given_up.is_some() && self.outcome.as_deref() == Some("retired")
    }

    /// For `once` work and requests.
    pub(crate) fn has_steps(&self) -> bool {
        self.schedule.as_deref() == Some(HAS_STEPS)
    }

    pub(super) fn is_rejected(&self) -> bool {
        self.schedule.as_ref().is_some_and(|schedule| schedule.starts_with(INVALID))
    }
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
    /// Empty without a state row.
    pub(crate) fn revision(&self) -> String {
        self.state.as_ref().map(|state| state.revision.clone()).unwrap_or_default()
    }

    /// The expiry of the latest attempt's lease, if that attempt has not ended.
    fn attempt_expiry(&self) -> Option<i64> {
        let (lease, state) = self.lease.as_ref().zip(self.state.as_ref())?;
        let has_ended = state.outcome.is_some() || state.attempts == 0;
        let is_open = !has_ended && state.owner.as_ref() == Some(&lease.owner);
        is_open.then_some(lease.until)
    }

    /// The latest attempt has not ended, and no takeover has ruled out an open transaction of it.
    pub(super) fn may_still_commit(&self) -> bool {
        self.attempt_expiry().is_some()
    }

    pub(crate) fn is_running(&self) -> bool {
        self.attempt_expiry().is_some_and(|until| until > self.now)
    }

    /// When the latest attempt ended. A lost run ends at its expiry.
    pub(super) fn attempt_end(&self) -> i64 {
        let ended = self.state.as_ref().map_or(0, |it| it.retry_at.saturating_sub(it.backoff));
        ended.max(self.attempt_expiry().unwrap_or(0))
    }

    /// When the latest attempt may be retried.
    pub(super) fn retry_at(&self) -> i64 {
        let (Some(state), ended) = (&self.state, self.attempt_end()) else { return 0 };
        match ended > self.now.saturating_add(CLOCK_TOLERANCE) {
            true => 0,
            false => ended.saturating_add(state.backoff),
        }
    }

    pub(super) fn completion(&self, key: &str) -> Option<&Completion> {
        self.completions.iter().find(|completion| completion.key == key)
    }
}
