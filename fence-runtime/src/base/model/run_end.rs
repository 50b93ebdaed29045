//! How a run ended, and what that means for its work.

use std::time::Duration;

/// The words for outcomes in the lease's row. A failure has its error after the word.
pub(crate) mod outcome {
    pub(crate) const SUCCEEDED: &str = "succeeded";
    pub(crate) const FAILED: &str = "failed";
    pub(crate) const PANICKED: &str = "panicked";
    /// The outcome of a commit is unknown.
    pub(crate) const UNKNOWN: &str = "unknown";
    /// The lease has expired, or another run has taken it over.
    pub(crate) const LOST: &str = "lost";
    /// By an operator.
    pub(crate) const REVOKED: &str = "revoked";
    /// By a newer generation.
    pub(crate) const SUPERSEDED: &str = "superseded";
    /// By its caller, a shutdown or a pause.
    pub(crate) const DROPPED: &str = "dropped";
    /// By the job itself.
    pub(crate) const POSTPONED: &str = "postponed";
}

/// What a job wants done with its work if it returns an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Decision {
    GiveUp(NoRetry),
    Postpone(Duration),
}

/// Why work is given up although it may have attempts left.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum NoRetry {
    Requested,
    EarlyCommit,
    UnstorableResult,
    #[cfg(feature = "postgres")]
    Unguarded,
}

impl NoRetry {
    /// For the log, the history and `on_given_up`.
    pub(crate) fn reason(self) -> &'static str {
        match self {
            Self::Requested => "the job has asked for no retry",
            Self::EarlyCommit => {
                "the job's own SQL, such as a COMMIT, has ended a fenced transaction, so a retry \
                 could repeat its writes"
            }
            Self::UnstorableResult => "the result of a step or an effect cannot be stored",
            #[cfg(feature = "postgres")]
            Self::Unguarded => {
                "a closure has not committed its guard, so a retry could repeat unfenced writes"
            }
        }
    }
}

/// The end of a run whose job has started.
#[derive(Clone, Debug)]
pub(crate) struct RunEnd {
    /// As the lease's row stores it.
    pub(crate) outcome: String,
    pub(crate) work: WorkEnd,
}

/// What an end means for the run's work. Health and retries follow from the attempts that it leaves
/// counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WorkEnd {
    Succeeded,
    /// It costs an attempt.
    Failed,
    /// The same, and a transaction of the run may still commit.
    Lost,
    /// It costs an attempt, and no other follows.
    GivenUp(NoRetry),
    /// It costs no attempt, and the work is due again at once.
    Interrupted,
    /// It costs no attempt, and the work is due again after this delay.
    Postponed(Duration),
}

impl RunEnd {
    pub(crate) fn interrupted(outcome: &str) -> Self {
        Self { outcome: outcome.to_owned(), work: WorkEnd::Interrupted }
    }
}
