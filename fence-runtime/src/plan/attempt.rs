//! What a run writes beside its lease: its attempt, its history row and its request.

use std::{
    sync::{Arc, atomic::AtomicBool},
    time::Duration,
};

use super::{Chosen, Update, request::Request, snapshot::StateKey};
use crate::model::period::Period;

/// Travels with an acquire, and with the commit or release that ends the run.
#[derive(Debug)]
pub(crate) struct Attempt {
    pub(crate) state: StateKey,
    /// `None`: the state was not read, and the database counts the attempt.
    pub(crate) planned: Option<Planned>,
    pub(crate) update: Update,
    pub(crate) work_key: Option<Arc<str>>,
    /// The key of the completion record. A rerun has one of its own.
    pub(crate) done_key: Option<Arc<str>>,
    pub(crate) occurrence: Option<Chosen>,
    pub(crate) request: Option<Request>,
    /// The retention of the history, if it is on.
    pub(crate) history: Option<Duration>,
    /// The renewal connection may not write these tables. The lease must still be released.
    pub(crate) is_unwritable: AtomicBool,
    /// Its state row shows that an earlier attempt has used steps.
    pub(crate) has_steps: bool,
}

impl Attempt {
    pub(crate) fn unplanned(state: StateKey, key: Option<Arc<str>>) -> Self {
        Self {
            state,
            planned: None,
            update: Update::default(),
            work_key: key.clone(),
            done_key: key,
            occurrence: None,
            request: None,
            history: None,
            is_unwritable: false.into(),
            has_steps: false,
        }
    }
}

#[derive(Debug)]
pub(crate) struct Planned {
    /// Of the state that the plan was made from. Empty if there was none.
    pub(crate) revision: String,
    pub(crate) number: i64,
    pub(crate) max_attempts: Option<i64>,
    pub(crate) backoff: Duration,
}

/// What a job and its telemetry know about their run.
#[derive(Clone, Debug, Default)]
pub(crate) struct RunInfo {
    /// The option `name`, or the function's name.
    pub(crate) job: Arc<str>,
    pub(crate) work_key: Option<Arc<str>>,
    /// `None` if attempts are not counted.
    pub(crate) attempt: Option<u32>,
    pub(crate) period: Option<Period>,
    pub(crate) rerun_id: Option<String>,
    /// It has a schedule, and is not required only by default.
    pub(crate) may_need_required: bool,
}
