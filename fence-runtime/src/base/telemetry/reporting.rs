//! Where a run is reported, apart from the log and the metrics.

use std::sync::{Arc, Mutex, PoisonError};

use tracing::{Id, Span};

use super::given_up::{GivenUp, Hook};
use crate::base::model::run_end::WorkEnd;

#[doc = page!("api/DueRuns")]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[non_exhaustive]
pub struct DueRuns {
    /// Runs that succeeded.
    pub succeeded: u64,
    /// Runs that failed, panicked or lost their lease.
    pub failed: u64,
    /// Runs that postponed their work.
    pub postponed: u64,
    /// Runs that a pause stopped.
    pub interrupted: u64,
    /// Units of work that were given up: after one of these runs, or after an earlier crash.
    pub given_up: u64,
    /// Required occurrences that were skipped without an attempt, as after downtime, and are now
    /// listed as unfinished.
    pub missed: u64,
    /// Units of work that another process is running, or whose lease it holds.
    pub contended: u64,
    /// Units of work that could not start because of an error, and invalid jobs, which count once
    /// each. The log has the errors.
    pub rejected: u64,
    /// Units of work that may not start: their job or lease is paused, or the lease has a newer
    /// generation.
    pub blocked: u64,
}

/// The default is that of `Fence::run`, whose span is a child of its caller's.
#[derive(Clone, Default)]
pub(crate) struct Reporting {
    /// The run can outlive its caller, so its span is a root.
    pub(crate) is_detached: bool,
    /// The caller's span. Only its ID is kept, so that it can close.
    pub(crate) follows_from: Option<Id>,
    /// A scheduler or `repeat` starts the job again after a failure.
    pub(crate) is_retried: bool,
    pub(crate) hook: Option<Arc<Hook>>,
    pub(crate) counts: Option<Arc<Mutex<DueRuns>>>,
}

impl Reporting {
    /// For runs that the current span starts and does not wait for.
    pub(crate) fn detached(is_retried: bool) -> Self {
        let follows_from = Span::current().id();
        Self { is_detached: true, follows_from, is_retried, ..Self::default() }
    }

    pub(crate) fn count(&self, change: impl FnOnce(&mut DueRuns)) {
        if let Some(counts) = &self.counts {
            change(&mut counts.lock().unwrap_or_else(PoisonError::into_inner));
        }
    }

    pub(crate) fn count_run(&self, end: WorkEnd) {
        self.count(|counts| match end {
            WorkEnd::Succeeded => counts.succeeded += 1,
            WorkEnd::Failed | WorkEnd::Lost | WorkEnd::GivenUp(_) => counts.failed += 1,
            WorkEnd::Postponed(_) => counts.postponed += 1,
            WorkEnd::Interrupted => counts.interrupted += 1,
        });
    }

    /// Call it once the database has stored that the work is given up.
    pub(crate) fn given_up(&self, event: GivenUp) {
        self.count(|counts| counts.given_up += 1);
        if let Some(hook) = &self.hook {
            hook.send(event);
        }
    }
}
