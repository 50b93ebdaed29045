//! Decides what a job does next, from its stored rows and the database's clock. It does no I/O.
//!
//! | file | decides |
//! |---|---|
//! | [`phase`] | what the columns of a work row mean |
//! | [`names`] | which schedule row a job's name belongs to |
//! | [`calendar`], [`first_period`], [`edit`], [`clock_jump`] | which periods become work |
//! | [`schedule`], [`unit`], [`continuous`] | which work starts, and which is passed over |
//! | [`delay`], [`commit_wait`] | which periods wait after their end |
//! | [`retirement`] | what a retired job owes when it returns |
//! | [`disabled`] | when a job that is turned off is stored as such |
//! | [`conflict`] | what shows that two jobs take each other's periods |
//! | [`effects`] | which of an operator's actions has an effect in which phase |
//! | [`memory`], [`on_track`], [`backlog`] | what a scheduler remembers in place of a read |
//! | [`amend`] | what changes when a job is rejected or leaves its list |
//!
//! A plan takes effect only if the rows that it has read still have their `version`, so replicas
//! can plan independently.

use self::{changes::Changes, rows::WorkRow, snapshot::Snapshot};
use crate::base::{error::Error, model::completion::Completion};

pub(crate) mod amend;
pub(crate) mod attempt;
mod backlog;
mod calendar;
pub(crate) mod changes;
mod clock_jump;
mod commit_wait;
pub(crate) mod conflict;
pub(crate) mod continuous;
pub(crate) mod damage;
mod delay;
pub(crate) mod disabled;
mod edit;
pub(crate) mod effects;
mod first_period;
pub(crate) mod lookup;
pub(crate) mod memory;
mod names;
mod on_track;
pub(crate) mod phase;
mod ranges;
pub(crate) mod request;
pub(crate) mod retirement;
pub(crate) mod rows;
pub(crate) mod rules;
pub(crate) mod schedule;
pub(crate) mod snapshot;
#[cfg(test)]
mod tests;
pub(crate) mod unit;

pub(crate) struct Plan {
    pub(crate) step: Step,
    /// Stored with the acquire if the step is [`Step::Start`], and otherwise at once.
    pub(crate) changes: Changes,
}

pub(crate) enum Step {
    Start(Box<Start>),
    /// The latest attempt is running, or may still commit. An acquire that starts nothing reports
    /// the holder, or else fences that attempt off. The job is then planned again.
    Confirm,
    Wait {
        until: Option<i64>,
        why: Idle,
    },
    /// Work is due. `name` is the job name that is paused, or `None` if the lease is.
    Paused {
        name: Option<String>,
        until: Option<i64>,
    },
    /// The plan needs [`Snapshot::details`].
    ReadDetails,
    /// The job's name is bound only when its scheduler has loaded all lists.
    AwaitLists,
    /// The job is planned again once the changes are stored.
    Again,
    /// The job cannot run.
    Fail(Error),
    /// The same, because its name is, or may be, a name of another job.
    NameInUse(Error),
}

#[derive(Debug)]
pub(crate) struct Start {
    /// With the values of the new attempt, and the version that was read.
    pub(crate) row: WorkRow,
    /// When the job's next work becomes due. `None` if some is due already, or none is known: the
    /// job is then planned again at once.
    pub(crate) next_due: Option<i64>,
    /// A success must update the schedule row. One that is on time leaves it alone.
    pub(crate) is_behind: bool,
    /// The keys of given-up work that a success makes up for.
    pub(crate) made_up: Vec<String>,
    /// It is the latest occurrence, and the job has no other work, name or pending correction.
    pub(crate) is_on_time: bool,
}

impl Start {
    fn of(row: WorkRow) -> Self {
        Self { row, next_due: None, is_behind: false, made_up: Vec::new(), is_on_time: false }
    }
}

/// One unit of work, or a range of missed periods, for the counts of `run_due`.
pub(crate) struct DueWork {
    pub(crate) key: String,
    pub(crate) units: u64,
}

#[derive(Debug, PartialEq)]
pub(crate) enum Idle {
    NotDue,
    Done(Completion),
    GivenUp,
    Disabled,
}

impl From<Step> for Plan {
    fn from(step: Step) -> Self {
        Self { step, changes: Changes::new() }
    }
}

impl Step {
    fn paused(snapshot: &Snapshot, until: Option<i64>) -> Self {
        Self::Paused { name: snapshot.paused_name.clone(), until }
    }

    /// Starts work that is no occurrence of a schedule, or that an operator has requested.
    fn start(snapshot: &Snapshot, row: WorkRow) -> Self {
        if snapshot.is_paused() {
            return Self::paused(snapshot, None);
        }
        let is_behind = row.schedule_id.is_some();
        Self::Start(Start { is_behind, ..Start::of(row) }.into())
    }
}
