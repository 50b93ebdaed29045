//! What can come of a run that does not return what its job returned.

use std::{
    fmt,
    time::{Duration, SystemTime},
};

use crate::{
    base::{error::Error, model::lease::LeaseName},
    db::Outcome,
};

#[doc = page!("api/RunError")]
#[derive(Debug)]
#[non_exhaustive]
pub enum RunError<E> {
    /// The job was skipped because another run holds the lease. This is normal.
    Contended(Contended),
    /// The job was skipped because its [work](crate::Work) is already done. This is normal.
    Done(Done),
    /// The job was skipped because its work is not due, as when it is postponed or dismissed, or
    /// the job is disabled. Under `repeat`, also because it waits for a retry or is given up.
    NotDue(NotDue),
    /// The job was skipped because a higher [generation](crate::LeaseOptions::generation) is
    /// recorded. A job that is superseded after it has started ends with [`RunError::Lost`]
    /// instead.
    Superseded(Superseded),
    /// The job was skipped because the lease is [paused](crate::Admin::pause), even with `wait`.
    Paused(Error),
    /// The job was skipped because the fence is [shutting down](crate::Fence::shutdown). This is
    /// normal, and no later job starts either.
    ShuttingDown(Error),
    /// The lease was lost while the job ran. None of its fenced transactions committed after a
    /// takeover.
    Lost {
        /// How it was lost.
        error: Error,
        /// The job's own error, if it returned one.
        job: Option<E>,
        /// The outcome of the last fenced transaction, or `None` if none had anything to commit. An
        /// unknown outcome is reported as [`RunError::Unknown`] instead.
        last: Option<Outcome>,
    },
    /// The job was dropped at the end of the grace period of a [shutdown](crate::Fence::shutdown).
    Stopped {
        /// Names the lease and the token.
        error: Error,
        /// How the last fenced transaction had ended, as in [`RunError::Lost`].
        last: Option<Outcome>,
    },
    /// A fenced transaction may or may not have committed. Check its rows before you retry.
    Unknown {
        /// What happened around COMMIT.
        error: Error,
        /// The job's own error, if it returned one.
        job: Option<E>,
    },
    /// The job returned `Ok` without committing its last fenced transaction. That transaction wrote
    /// nothing, unless the job sent its own COMMIT. A run whose
    /// [`complete`](crate::FenceCtx::complete) has committed logs a warning instead.
    ///
    /// It is also the result of a job that has [stopped early](crate::FenceCtx::stopping).
    Uncommitted(Error),
    /// The job returned this error.
    Job(E),
    /// The job could not be started. With [`wait`](crate::LeaseOptions::wait), an unreachable
    /// database or a locked SQLite file is reported only when the wait ends.
    Fence(Error),
    /// The job returned this error after [`ctx.give_up`](crate::FenceCtx::give_up).
    GivenUp(E),
    /// The job returned an error after [`ctx.postpone`](crate::FenceCtx::postpone). Until the delay
    /// has passed, runs of that work return [`RunError::NotDue`].
    Postponed {
        /// How long the work waits.
        delay: Duration,
        /// The error that the job returned.
        job: E,
    },
    /// Required `once` work was not started, because the lease is held for other work. That is no
    /// skip: nothing runs this work unless you call again.
    Busy(Contended),
}

/// The current holder of a contended lease.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Contended {
    /// The lease.
    pub lease: LeaseName,
    /// The holder's label.
    pub holder: String,
    /// The holder's fencing token.
    pub fence_token: i64,
    /// The time until the lease expires, by the database's clock. Zero if it has expired but the
    /// holder still has a fenced transaction open, or another run is taking over, or on MariaDB
    /// [a neighboring lease](crate::Isolation) is in the way.
    pub remaining: Duration,
    /// Describes the transaction of that neighbor.
    pub(crate) gap_lock: Option<Box<str>>,
}

/// The completion record of a unit of [work](crate::Work).
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Done {
    /// The lease.
    pub lease: LeaseName,
    /// The key, as returned by [`FenceCtx::work_key`](crate::FenceCtx::work_key).
    pub work_key: String,
    /// The fencing token of the run that completed the work.
    pub fence_token: i64,
    /// When it was done, by the database's clock.
    pub done_at: SystemTime,
}

/// Why a job has nothing to do now.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct NotDue {
    /// The lease.
    pub lease: LeaseName,
    /// The time until the next occurrence or retry, if there is one, by the database's clock.
    pub due_in: Option<Duration>,
    /// Whether the current work is given up or dismissed.
    pub is_given_up: bool,
    /// Whether the job is [turned off](crate::Work::enabled).
    pub is_disabled: bool,
    /// What the work waits for, and what would start it now.
    pub(crate) advice: Option<String>,
}

/// The generations of a run that was skipped as outdated.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Superseded {
    /// The lease.
    pub lease: LeaseName,
    /// The generation of the skipped run.
    pub generation: i64,
    /// The highest generation recorded for the lease.
    pub highest: i64,
}

impl<E> RunError<E> {
    /// Returns whether the job was skipped because another run holds the lease. An error that the
    /// job passes on from a nested run does not count.
    #[must_use]
    pub fn is_contended(&self) -> bool {
        matches!(self, Self::Contended(_))
    }

    /// Returns whether the job was skipped for a normal reason: another run holds the lease, the
    /// work is done or not due, a higher generation is recorded, the lease is paused, or the fence
    /// is shutting down.
    #[must_use]
    pub fn is_skipped(&self) -> bool {
        matches!(
            self,
            Self::Contended(_)
                | Self::Done(_)
                | Self::NotDue(_)
                | Self::Superseded(_)
                | Self::Paused(_)
                | Self::ShuttingDown(_)
        )
    }

    /// Returns whether a higher generation has replaced this one, so that a retry would be skipped.
    /// If the job had started, the error is [`Lost`](Self::Lost), and its earlier commits remain.
    #[must_use]
    pub fn is_superseded(&self) -> bool {
        match self {
            Self::Lost { error, .. } => error.is_replaced(),
            _ => matches!(self, Self::Superseded(_)),
        }
    }

    /// Returns whether the work was already done.
    #[must_use]
    pub fn is_done(&self) -> bool {
        matches!(self, Self::Done(_))
    }

    /// Returns whether the lease was lost while the job ran.
    #[must_use]
    pub fn is_lost(&self) -> bool {
        matches!(self, Self::Lost { .. })
    }

    /// Returns whether the outcome of a commit is unknown.
    #[must_use]
    pub fn is_unknown(&self) -> bool {
        matches!(self, Self::Unknown { .. })
    }

    /// Returns whether the job returned `Ok` without committing its last fenced transaction.
    #[must_use]
    pub fn is_uncommitted(&self) -> bool {
        matches!(self, Self::Uncommitted(_))
    }

    /// Returns whether the job has [given its work up](crate::FenceCtx::give_up).
    #[must_use]
    pub fn is_given_up(&self) -> bool {
        matches!(self, Self::GivenUp(_))
    }

    /// Returns whether the job has [postponed](crate::FenceCtx::postpone) its work.
    #[must_use]
    pub fn is_postponed(&self) -> bool {
        matches!(self, Self::Postponed { .. })
    }

    /// The job's own error, if it returned one.
    #[must_use]
    pub fn into_job(self) -> Option<E> {
        match self {
            Self::Job(job) | Self::GivenUp(job) | Self::Postponed { job, .. } => Some(job),
            Self::Lost { job, .. } | Self::Unknown { job, .. } => job,
            Self::Contended(_)
            | Self::Done(_)
            | Self::NotDue(_)
            | Self::Superseded(_)
            | Self::Paused(_)
            | Self::ShuttingDown(_)
            | Self::Stopped { .. }
            | Self::Uncommitted(_)
            | Self::Busy(_)
            | Self::Fence(_) => None,
        }
    }
}

/// Why a job did not start.
pub(crate) type NotStarted = RunError<!>;

impl RunError<!> {
    pub(crate) fn of_job<E>(self) -> RunError<E> {
        match self {
            Self::Contended(it) => RunError::Contended(it),
            Self::Busy(it) => RunError::Busy(it),
            Self::Done(it) => RunError::Done(it),
            Self::NotDue(it) => RunError::NotDue(it),
            Self::Superseded(it) => RunError::Superseded(it),
            Self::Paused(it) => RunError::Paused(it),
            Self::ShuttingDown(it) => RunError::ShuttingDown(it),
            Self::Fence(error) => RunError::Fence(error),
            Self::Uncommitted(error) => RunError::Uncommitted(error),
            Self::Lost { error, last, .. } => RunError::Lost { error, job: None, last },
            Self::Stopped { error, last } => RunError::Stopped { error, last },
            Self::Unknown { error, .. } => RunError::Unknown { error, job: None },
        }
    }
}

impl<E: fmt::Display> fmt::Display for RunError<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Contended(contended) => contended.fmt(f),
            Self::Busy(holder) => write!(
                f,
                "{holder}. It is held for other work, so this work was not started: call again, \
                 or give the job the option `wait`"
            ),
            Self::Done(done) => done.fmt(f),
            Self::NotDue(not_due) => not_due.fmt(f),
            Self::Superseded(superseded) => superseded.fmt(f),
            Self::Lost { error, job: Some(job), .. } | Self::Unknown { error, job: Some(job) } => {
                error.fmt(f)?;
                // With its causes, where the caller asks for them: `{:#}`.
                let job = if f.alternate() { format!("{job:#}") } else { job.to_string() };
                match &*addition(&job, &error.to_string()) {
                    "" => Ok(()),
                    addition => write!(f, " (the job returned: {addition})"),
                }
            }
            Self::Lost { error, .. }
            | Self::Unknown { error, .. }
            | Self::Stopped { error, .. }
            | Self::Paused(error)
            | Self::ShuttingDown(error)
            | Self::Uncommitted(error)
            | Self::Fence(error) => error.fmt(f),
            Self::Job(job) | Self::GivenUp(job) | Self::Postponed { job, .. } => job.fmt(f),
        }
    }
}

/// What the job's error adds to the run's. Both often have the same cause, followed by a semicolon
/// and their own consequence.
fn addition(job: &str, run: &str) -> String {
    let cause = run.rsplit_once("; ").map_or(run, |(cause, _)| cause);
    let rest = job.replace(run, "").replace(&format!("{cause}; "), "").replace(cause, "");
    rest.trim_end_matches(": ").to_owned()
}

impl fmt::Display for Done {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { lease, work_key, fence_token, .. } = self;
        let lease = lease.as_str();
        write!(
            f,
            "lease {lease:?}: the work {work_key:?} was done with fencing token {fence_token}"
        )
    }
}

impl fmt::Display for NotDue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let why = match self {
            Self { is_disabled: true, .. } => "the job is disabled by its option `enabled`",
            Self { is_given_up: true, .. } => "the work is given up",
            _ => "the job is not due",
        };
        write!(f, "lease {:?}: {why}", self.lease)?;
        if let Some(time) = self.due_in {
            write!(f, "; the next run is due in {time:.0?}")?;
        }
        self.advice.iter().try_for_each(|advice| write!(f, ". {advice}"))
    }
}

impl fmt::Display for Superseded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { lease, generation, highest } = self;
        write!(f, "lease {lease:?}: generation {generation} is superseded by generation {highest}")
    }
}

impl fmt::Display for Contended {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { lease, holder, fence_token, remaining, gap_lock } = self;
        let lease = lease.as_str();
        if let Some(gap_lock) = gap_lock {
            return write!(f, "lease {lease:?} is contended: {gap_lock}");
        }
        write!(f, "lease {lease:?} is held by {holder:?} with fencing token {fence_token}")?;
        if remaining.is_zero() {
            f.write_str(
                "; it has expired, but a fenced transaction of its holder is still open or another \
                 run is taking over",
            )
        } else {
            write!(f, "; the lease ends in {remaining:.1?} unless it is renewed")
        }
    }
}

// Not `E: Error`, which would shut out anyhow, eyre and boxed errors.
impl<E: fmt::Debug + fmt::Display> std::error::Error for RunError<E> {}
