//! The faults that the test kit injects, and the points of a run at which it does.

use std::fmt;

/// A moment in a run. Fenced transactions, reads, effects and the writes of a fenced pool are
/// numbered separately, from 1, in the order in which the job begins them. A step, a batch and the
/// record of an effect are each a fenced transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Point {
    /// The lease is acquired, and the job's body has not started.
    Start,
    /// The job is about to begin this read.
    BeforeRead(u32),
    /// This read is open and has its snapshot.
    InRead(u32),
    /// This read was closed or dropped.
    AfterRead(u32),
    /// The job is about to begin this fenced transaction.
    BeforeTransaction(u32),
    /// The job is about to send this transaction's COMMIT.
    Commit(u32),
    /// This transaction was committed, rolled back or dropped.
    AfterTransaction(u32),
    /// The job's body has returned. Unless it called `ctx.complete`, its work is not yet recorded
    /// as done.
    End,
    /// The lease is checked, and the job is about to run this effect.
    BeforeEffect(u32),
    /// This effect has happened, and is not recorded yet.
    AfterEffect(u32),
    /// The job has sent this write through its fenced pool, and it has not committed. Only
    /// `explore` reaches this point and the next.
    BeforeWrite(u32),
    /// This write of the fenced pool has committed, and the job has not got the response.
    AfterWrite(u32),
}

/// What goes wrong at a [`Point`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Fault {
    /// The run pauses, a successor takes over and finishes, and the run resumes.
    Takeover,
    /// The run is dropped, and its open transactions roll back.
    Crash,
    /// The connection fails before COMMIT reaches the database.
    LostCommit,
    /// The database commits, and the connection fails before the response arrives.
    LostResponse,
    /// The effect's closure fails. Before the call, the run continues but cannot complete its work.
    /// After the call, it is like a timeout although the provider has acted.
    FailedEffect,
    /// The run is dropped at a write of its fenced pool, and that pool's sessions are ended.
    Cut,
}

impl fmt::Display for Point {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Start => f.write_str("at the start of the job"),
            Self::BeforeRead(n) => write!(f, "before read {n}"),
            Self::InRead(n) => write!(f, "in read {n}"),
            Self::AfterRead(n) => write!(f, "after read {n}"),
            Self::BeforeTransaction(n) => write!(f, "before transaction {n}"),
            Self::Commit(n) => write!(f, "at the commit of transaction {n}"),
            Self::AfterTransaction(n) => write!(f, "after transaction {n}"),
            Self::End => f.write_str("at the end of the job"),
            Self::BeforeEffect(n) => write!(f, "before effect {n}"),
            Self::AfterEffect(n) => write!(f, "after effect {n}"),
            Self::BeforeWrite(n) => write!(f, "before write {n}"),
            Self::AfterWrite(n) => write!(f, "after write {n}"),
        }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Takeover => "takeover",
            Self::Crash => "crash",
            Self::LostCommit => "lost COMMIT",
            Self::LostResponse => "lost response",
            Self::FailedEffect => "provider error",
            Self::Cut => "cut",
        })
    }
}
