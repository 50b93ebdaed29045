//! How a run ended, and whether that is a failure.

/// The words for outcomes in the lease's row. A failure has its error after the word.
pub(crate) mod outcome {
    pub(crate) const SUCCEEDED: &str = "succeeded";
    /// The lease has expired, or another run has taken it over.
    pub(crate) const LOST: &str = "lost";
    /// By a newer generation.
    pub(crate) const SUPERSEDED: &str = "superseded";
    /// By its caller, or by the shutdown.
    pub(crate) const DROPPED: &str = "dropped";
}

/// The end of a run whose job has started.
#[derive(Clone, Debug)]
pub(crate) struct RunEnd {
    /// As the lease's row stores it.
    pub(crate) outcome: String,
    /// The job returned an error during a shutdown, as it must if it stops early.
    pub(crate) has_stopped_early: bool,
}

/// What an end means for the run's work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Succeeded,
    /// It costs an attempt.
    Failed,
    /// The same, and a transaction of the run may still commit.
    Lost,
    /// It costs no attempt, and the work is due again at once.
    Interrupted,
}

impl RunEnd {
    pub(crate) fn new(outcome: &str) -> Self {
        Self { outcome: outcome.to_owned(), has_stopped_early: false }
    }

    /// Health and retries follow from the attempts that this leaves counted.
    pub(crate) fn verdict(&self) -> Verdict {
        match &*self.outcome {
            outcome::SUCCEEDED => Verdict::Succeeded,
            outcome::DROPPED | outcome::SUPERSEDED => Verdict::Interrupted,
            _ if self.has_stopped_early => Verdict::Interrupted,
            outcome if outcome.starts_with(outcome::LOST) => Verdict::Lost,
            _ => Verdict::Failed,
        }
    }
}
