//! Decides what a job does next, from its stored state and the database's clock. It does no I/O.
//!
//! A plan takes effect only if the state's revision is unchanged under the lease's lock, so
//! replicas can plan independently.

use self::snapshot::{Completion, Snapshot};
use crate::model::work::Policy;

pub(crate) mod attempt;
mod catch_up;
mod checkpoint;
mod clock_jump;
pub(crate) mod request;
mod schedule_edit;
pub(crate) mod snapshot;

pub(crate) use catch_up::plan_schedule;

/// The previous, this and the next occurrence.
pub(crate) type Times = [i64; 3];

pub(crate) struct Plan {
    pub(crate) step: Step,
    /// The state to store: with the acquire if the job starts, otherwise if it `is_changed`.
    pub(crate) update: Update,
    pub(crate) is_changed: bool,
    /// The first state of a new schedule, before anything starts.
    pub(crate) registration: Option<Update>,
    /// Completion records that the state does not mention could change this plan.
    pub(crate) needs_completions: bool,
}

#[derive(Debug, PartialEq)]
pub(crate) enum Step {
    /// Only a schedule has an `occurrence`.
    Start {
        attempt: i64,
        occurrence: Option<Chosen>,
    },
    Wait {
        until: Option<i64>,
        why: Idle,
    },
}

#[derive(Debug, PartialEq)]
pub(crate) struct Chosen {
    pub(crate) key: String,
    pub(crate) times: Times,
    pub(crate) previous_key: Option<String>,
}

#[derive(Debug, PartialEq)]
pub(crate) enum Idle {
    NotDue,
    Done(Completion),
    Backoff,
    GivenUp,
}

/// The columns of the state row that do not describe its latest attempt.
#[derive(Clone, Debug, Default)]
pub(crate) struct Update {
    pub(crate) schedule: Option<String>,
    pub(crate) checkpoint: Option<String>,
    pub(crate) settled_at: Option<i64>,
    pub(crate) next_at: Option<i64>,
    pub(crate) backlog: i64,
    pub(crate) skipped: Option<String>,
    pub(crate) given_up: Option<String>,
    /// The latest attempt failed, but its work needs no retry any more.
    pub(crate) clears_attempts: bool,
    pub(crate) skips: Vec<Skip>,
}

impl Update {
    /// Registers a job with an invalid schedule, so that it shows as overdue and catches up later.
    pub(crate) fn of_invalid(cause: &str, now: i64) -> Self {
        let mut checkpoint = checkpoint::Checkpoint { settled_at: now, ..Default::default() };
        checkpoint.add_gap(clock_jump::BEFORE_REGISTRATION, now + 1);
        checkpoint.registration(&format!("invalid: {cause}"), now)
    }
}

/// Work that will not run, for the log and the history.
#[derive(Clone, Debug)]
pub(crate) struct Skip {
    pub(crate) key: String,
    pub(crate) times: Option<Times>,
    /// Above zero, the work is given up.
    pub(crate) attempts: i64,
    pub(crate) why: String,
}

impl Skip {
    fn exhausted(key: &str, times: Option<Times>, attempts: i64) -> Self {
        let why = format!("attempt {attempts} was the last one allowed");
        Self { key: key.to_owned(), times, attempts, why }
    }
}

/// What limits retries.
#[derive(Clone, Copy)]
pub(crate) struct Rules<'a> {
    pub(crate) policy: &'a Policy,
    pub(crate) max_attempts: Option<i64>,
    /// False for `run`, which starts at once, even if the work was given up.
    pub(crate) backs_off: bool,
}

impl Rules<'_> {
    fn is_exhausted(&self, attempts: i64) -> bool {
        self.max_attempts.is_some_and(|max| attempts >= max)
    }
}

/// Plans a unit of work that has no schedule.
pub(crate) fn plan_unit(snapshot: &Snapshot, rules: Rules<'_>, key: &str) -> Plan {
    let attempts = snapshot.state.as_ref().map_or(0, |state| state.attempts);
    let mut update = Update::default();
    let step = if !rules.backs_off || snapshot.is_running() {
        Step::Start { attempt: attempts.saturating_add(1), occurrence: None }
    } else if rules.is_exhausted(attempts) {
        update.given_up = Some(key.to_owned());
        if snapshot.state.as_ref().is_some_and(|state| state.given_up.is_none()) {
            update.skips.push(Skip::exhausted(key, None, attempts));
        }
        Step::Wait { until: None, why: Idle::GivenUp }
    } else if snapshot.retry_at() > snapshot.now {
        Step::Wait { until: Some(snapshot.retry_at()), why: Idle::Backoff }
    } else {
        Step::Start { attempt: attempts.saturating_add(1), occurrence: None }
    };
    Plan {
        step,
        is_changed: !update.skips.is_empty(),
        update,
        registration: None,
        needs_completions: false,
    }
}
