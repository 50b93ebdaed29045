//! The statements that a caller adds to the transactions of a lease.
//!
//! A run's work has rows of its own, which must change atomically with the acquire, a step, the
//! completion and the release. The lease sends those statements without knowing what they do. None
//! of them changes the lease's row, so the guarantee does not depend on them.

use std::{any::Any, fmt, panic::RefUnwindSafe};

use super::{Claim, Identity, List, Response, Statement, Values};
use crate::base::model::run_end::RunEnd;

/// What one run stores beside its lease. The defaults store nothing. The public `DriverTx` has a
/// reference to it, and is unwind safe.
pub(crate) trait Bookkeeping: Any + fmt::Debug + Send + Sync + RefUnwindSafe {
    /// Follows the statements that take the lease in a batch.
    fn after_take(&self, _claim: &Claim, _holder: &str) -> List {
        List::default()
    }
    /// Follows the statements that acquire a single lease, which have these `values`. It must be
    /// safe to repeat.
    fn after_acquire(&self, _claim: &Claim, _holder: &str, _values: &Values) -> List {
        List::default()
    }
    /// Reads the results of [`after_acquire`](Self::after_acquire).
    fn read_start(&self, _response: &Response) -> sqlx::Result<WorkStart> {
        Ok(WorkStart::default())
    }

    /// Follows the completion record, in the job's own commit.
    fn after_record(&self, _id: &Identity) -> List {
        List::default()
    }
    /// Follows the release after a success, under the lock of a fenced transaction.
    fn after_success(&self, _id: &Identity) -> List {
        List::default()
    }
    /// Logs the success. No other transaction changes those rows while the lease is held.
    fn log_success(&self, _id: &Identity) -> List {
        List::default()
    }
    /// Selects `fence_token` if [`log_success`](Self::log_success) has committed.
    fn find_success(&self) -> Option<Statement> {
        None
    }
    /// Logs the `$error` that a job has returned after its completion had committed.
    #[cfg_attr(not(feature = "postgres"), allow(dead_code))]
    fn log_late_error(&self, _values: &Values) -> List {
        List::default()
    }

    /// Follows any other release. There is no `end` if the job never started.
    fn after_release(&self, _claim: &Claim, _end: Option<&RunEnd>) -> AfterRelease {
        AfterRelease::default()
    }
}

/// For a lease without work.
impl Bookkeeping for () {}

/// What an acquire has found out about the run's work.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct WorkStart {
    /// The number of the attempt, if it was stored.
    pub(crate) attempt: Option<i64>,
    pub(crate) has_earlier_steps: bool,
    /// The work may not start after all, so the lease must be released again.
    pub(crate) is_outdated: bool,
    /// The lease's holder is known to be doing this work.
    pub(crate) is_held_for_same_work: bool,
}

/// See [`Bookkeeping::after_release`].
#[derive(Default)]
pub(crate) struct AfterRelease {
    pub(crate) statements: List,
    /// The one among them that returns a row if the work is now given up. All leases use the same.
    pub(crate) find_given_up: Option<Statement>,
}

/// The record of a step, which commits with the step's fenced transaction.
pub trait StepRecord: fmt::Debug + Send + Sync {
    /// What the transaction `tx_id` writes before COMMIT.
    fn write(&self, id: &Identity, tx_id: &str) -> List;
    /// Takes the updates of existing rows out of [`write`](Self::write).
    fn take_updates(&mut self, id: &Identity) -> Option<List>;
    /// Selects `mark`, the ID of the transaction that has written the stored record.
    fn find(&self, id: &Identity) -> List;
}
