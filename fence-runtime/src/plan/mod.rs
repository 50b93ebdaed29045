//! Decides what a job does next, from its stored state and the database's clock. It does no I/O.
//!
//! A plan takes effect only if the state's revision is unchanged, so replicas can plan
//! independently. Only [`periods`] gives an occurrence its period, and only [`lookup`] finds it
//! again.

use std::sync::Arc;

use self::{snapshot::Completion, unfinished::Owed};
use crate::model::{period::Times, work::Policy};

mod aliases;
pub(crate) mod amend;
pub(crate) mod attempt;
mod catch_up;
mod checkpoint;
mod clock_jump;
mod continuous;
mod draft;
pub(crate) mod lookup;
mod periods;
mod rename;
pub(crate) mod request;
mod schedule_edit;
pub(crate) mod snapshot;
mod twins;
pub(crate) mod unfinished;
pub(crate) mod unit;

pub(crate) use aliases::{PossibleName, alias_line, rollback_line};
pub(crate) use catch_up::plan_schedule;
pub(crate) use checkpoint::{
    ALIAS, BOUNDED, DIRECT, LEFT, NEWER, RETIRED, RULES, SUCCEEDED_AT, Span, steps_line,
    uses_steps, waiting_note,
};
pub(crate) use continuous::{CONTINUOUS, STABLE_AFTER, plan_continuous};
pub(crate) use draft::tried_keys;

/// The `schedule` of `once` work or of a request that has used steps.
pub(crate) const HAS_STEPS: &str = "steps";
/// Starts the `schedule` of a job that a scheduler has rejected. The error follows.
pub(crate) const INVALID: &str = "invalid: ";

pub(crate) struct Plan {
    pub(crate) step: Step,
    /// The state to store: with the acquire if the job starts, otherwise if it `is_changed`.
    pub(crate) update: Update,
    pub(crate) is_changed: bool,
    /// The state of a new, edited or revived schedule before anything starts.
    pub(crate) registration: Option<Update>,
    /// Further completion records, or the lease's other schedules, could change this plan.
    pub(crate) needs_completions: bool,
    /// The plan could change if other leases show one of these to be a name of this job.
    pub(crate) possible_names: Vec<PossibleName>,
}

impl Plan {
    fn new(step: Step, update: Update, is_changed: bool) -> Self {
        Self {
            step,
            update,
            is_changed,
            registration: None,
            needs_completions: false,
            possible_names: Vec::new(),
        }
    }

    fn confirm() -> Self {
        Self::new(Step::Confirm, Update::default(), false)
    }
}

#[derive(Debug, PartialEq)]
pub(crate) enum Step {
    /// Only a schedule has an `occurrence`.
    Start {
        attempt: i64,
        occurrence: Option<Chosen>,
    },
    /// The latest attempt is running, or may still commit. An acquire that starts nothing reports
    /// the holder, or else fences that attempt off. The job is then planned again.
    Confirm,
    Wait {
        until: Option<i64>,
        why: Idle,
    },
}

/// An occurrence with its period.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Chosen {
    pub(crate) key: String,
    pub(crate) times: Times,
    /// Has the local time at which the period starts, whatever the zone was then.
    pub(crate) previous_key: Option<String>,
    /// It may be listed as unfinished, and its success must end that.
    pub(crate) is_listed: bool,
}

#[derive(Debug, PartialEq)]
pub(crate) enum Idle {
    NotDue,
    Done(Completion),
    Backoff,
    GivenUp,
}

/// The columns of the state row that do not describe its latest attempt, and the rows that change
/// with it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Update {
    pub(crate) schedule: Option<String>,
    pub(crate) checkpoint: Option<String>,
    pub(crate) settled_at: Option<i64>,
    /// From when the job is late. `None` if it is retired.
    pub(crate) next_at: Option<i64>,
    /// The same once the attempt that starts has succeeded.
    pub(crate) next_after_success: Option<i64>,
    pub(crate) backlog: i64,
    pub(crate) skipped: Option<String>,
    pub(crate) given_up: Option<String>,
    /// The latest attempt did not succeed, but its work needs no retry any more.
    pub(crate) clears_attempts: bool,
    pub(crate) skips: Vec<Skip>,
    /// A job that has had this one's periods, and now has its own. It is only logged.
    pub(crate) parts_from: Option<Arc<str>>,
    /// The `unit` of each row of unfinished work to delete, before `listed` is inserted.
    pub(crate) unlisted: Vec<String>,
    /// So are those between these times, which a corrected clock has reopened.
    pub(crate) reopened: Option<(i64, i64)>,
    pub(crate) listed: Vec<Owed>,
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

fn exhausted(attempts: i64) -> String {
    format!("attempt {attempts} was the last one allowed")
}

/// What the caller knows about a job.
#[derive(Clone, Copy)]
pub(crate) struct Rules<'a> {
    pub(crate) policy: &'a Policy,
    pub(crate) max_attempts: Option<i64>,
    /// False for `run`, which starts at once, even if the work was given up.
    pub(crate) backs_off: bool,
    pub(crate) is_repeated: bool,
    pub(crate) has_max_runtime: bool,
    /// Since when a scheduler has had the job with this schedule.
    pub(crate) listed_at: Option<i64>,
    /// The other jobs that this process has on the lease. They are not aliases of this one.
    pub(crate) neighbours: &'a [Arc<str>],
}

impl Rules<'_> {
    fn is_exhausted(&self, attempts: i64) -> bool {
        self.max_attempts.is_some_and(|max| attempts >= max)
    }
}
