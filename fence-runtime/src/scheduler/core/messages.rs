//! What the event loop and the core send to each other.

use super::{JobId, Key, Obstacle, PausedNames};
use crate::{
    base::model::lease::LeaseName,
    work::{plan::request::Pending, sql::requests::Poll},
};

/// The time in microseconds, by two clocks.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Now {
    /// A monotonic clock, for delays and polls.
    pub(crate) local: i64,
    /// An estimate of the database's clock, for due times. It can jump in both directions.
    pub(crate) database: i64,
}

#[derive(Debug)]
pub(crate) enum Event {
    /// A list was loaded. `changed` has its new and edited jobs.
    Listed {
        list: usize,
        changed: Vec<JobId>,
        left: Vec<JobId>,
    },
    /// The stored rows of these jobs have changed, so they must be registered again.
    Changed(Vec<JobId>),
    Polled {
        paused: PausedNames,
        requests: Vec<Pending>,
        /// Those of the poll's watched leases that nothing holds.
        free: Vec<LeaseName>,
    },
    PollFailed,
    Planned(Vec<(Key, Outcome)>),
    /// The key has its lease, and its run has begun.
    Acquired(Key),
    /// The key's run has ended and released the lease, or the key has not got its lease.
    Ended(Key, Outcome),
}

#[derive(Debug, PartialEq)]
pub(crate) enum Command {
    /// The response is [`Event::Polled`] or [`Event::PollFailed`].
    Poll(Poll),
    /// The response is one [`Event::Planned`] for all of these keys.
    Plan(Vec<ToPlan>),
    /// Acquire the key's lease and run it. The last response is [`Event::Ended`].
    Start { key: Key, may_batch: bool },
    /// The key's plan will not be started.
    Discard(Key),
    /// The job has left its list during a plan or a run, which may have revived its row.
    Retire(JobId),
}

#[derive(Debug, PartialEq)]
pub(crate) struct ToPlan {
    pub(crate) key: Key,
    /// The job is new or edited, so nothing that is remembered about it still holds.
    pub(crate) is_new: bool,
}

/// What a plan, an acquire or a run has found out about its key.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Outcome {
    /// The plan has work, and the lease is free.
    Start,
    /// The plan is of a new job with a generation, which does not wait for the lease's holder.
    TakeOver,
    /// The run has ended, and only a plan can tell what comes next.
    PlanNext,
    /// Nothing is due before this time of the database's clock.
    Sleep(i64),
    /// Nothing will become due.
    Done,
    /// The rows have changed since they were read.
    Outdated,
    /// The query has failed, as in an outage.
    Failed,
    Blocked(Obstacle),
    /// As `Blocked` by another process, whose lease ends at this time of the database's clock
    /// unless it is renewed.
    Held(Obstacle, i64),
    /// This name of the job is paused. A poll reports the end of that, so the job is only planned
    /// at its next due time, to list what it has missed.
    JobPaused {
        name: String,
        next_due: Option<i64>,
    },
}
