//! What a caller asks of one try to acquire a lease.

use std::sync::Arc;

use super::won::Won;
use crate::{
    base::model::work::WorkQuery,
    db::Bookkeeping,
    lease::{keeper::held_lease::Grant, state::active_run::Run},
};

#[derive(Clone)]
pub(crate) struct Request {
    /// The job's function.
    pub(crate) path: &'static str,
    /// The job name whose pause the acquire checks.
    pub(crate) pause_of: Arc<str>,
    /// The completion record that prevents the acquire, and that a success writes.
    pub(crate) work: Option<WorkQuery>,
    /// The caller may have other work if this is done.
    pub(crate) has_alternatives: bool,
    pub(crate) bookkeeping: Arc<dyn Bookkeeping>,
    pub(crate) new_run: NewRun,
}

/// Makes the run of a lease that was acquired.
pub(crate) type NewRun = Arc<dyn Fn(Grant, &Won) -> Run + Send + Sync>;
