//! The enums of status and history, with the names that are stored, printed and parsed.

use std::{fmt, str::FromStr};

use crate::base::{
    error::{Error, ErrorKind},
    text::quoted,
};

macro_rules! named {
    ($(#[$doc:meta])* $name:ident { $($(#[$about:meta])* $variant:ident = $text:literal,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[cfg_attr(feature = "serde", derive(serde::Serialize), serde(rename_all = "snake_case"))]
        #[non_exhaustive]
        pub enum $name {
            $($(#[$about])* $variant,)*
        }

        impl $name {
            /// All values, in order.
            pub const ALL: &'static [Self] = &[$(Self::$variant),*];

            /// The name in snake case, as `Display`, `FromStr` and `Serialize` use it.
            #[must_use]
            pub const fn as_str(self) -> &'static str {
                match self {
                    $(Self::$variant => $text,)*
                }
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.pad(self.as_str())
            }
        }

        impl FromStr for $name {
            type Err = Error;

            fn from_str(text: &str) -> Result<Self, Error> {
                let name = text.trim().to_ascii_lowercase().replace(['-', ' '], "_");
                Self::ALL.iter().copied().find(|it| it.as_str() == name).ok_or_else(|| {
                    let (text, valid) = (quoted(text, 40), [$($text),*].join(", "));
                    Error::new(ErrorKind::Config, format!("{text} is unknown: use one of {valid}"))
                })
            }
        }
    };
}

named! {
    #[doc = page!("api/admin.Health")]
    Health {
        /// Work is no longer tried: it was given up, or it is [unfinished](UnfinishedCause). A job
        /// that keeps failing gets here when a period leaves its `catch_up` window.
        ///
        /// This ends when a retry succeeds, or when an operator closes the work. For work that is
        /// not required, the job's next success is enough. The command's text and the dashboard
        /// show [another word](Self::word) than JSON does.
        GivenUp = "given_up",
        /// The job is not making progress; see [the causes](Health#why-a-job-is-overdue).
        ///
        /// This ends with a success, a pause, or the job's [retirement](crate::Admin::retire). A
        /// [conflict](crate::Admin::dismiss_conflicts) lasts until it is fixed, also during a
        /// pause. A continuous job that kept failing must run for a minute.
        Overdue = "overdue",
        /// An attempt failed or was lost and no retry has succeeded yet, or a paused job is
        /// invalid.
        ///
        /// That includes one lost run of a period that is not required, while the next period runs.
        /// Work with steps stops failing when a retry commits a new step or batch.
        ///
        /// A job without a work key may loop for ever, so it stops failing once its next run has
        /// lasted ten seconds and renewed its lease. So does a job without stored attempts.
        Failing = "failing",
        /// An operator has paused the lease, its job, or everything.
        Paused = "paused",
        /// A run holds the lease.
        Running = "running",
        /// None of the above.
        Ok = "ok",
    }
}

impl Health {
    /// Whether someone must look: it is given up or overdue. `fence status --check` and the gauge
    /// `fence_job_needs_operator` both report this.
    #[must_use]
    pub fn needs_operator(self) -> bool {
        matches!(self, Self::GivenUp | Self::Overdue)
    }

    /// Whether it is given up, overdue, failing or paused.
    #[must_use]
    pub fn needs_attention(self) -> bool {
        self < Self::Running
    }

    /// The word for this health in the text of the `fence` command and in the dashboard.
    /// `unfinished` is the number of listed units of what it describes. Such work has the health
    /// `GivenUp` even if it was missed, and its word is "unfinished".
    #[must_use]
    pub const fn word(self, unfinished: u64) -> &'static str {
        match self {
            Self::GivenUp if unfinished > 0 => "unfinished",
            Self::GivenUp => "given up",
            _ => self.as_str(),
        }
    }
}

named! {
    /// How a run ended, or what else a history entry records.
    HistoryOutcome {
        /// The run still holds its lease.
        Running = "running",
        /// The run succeeded.
        Succeeded = "succeeded",
        /// The job returned an error.
        Failed = "failed",
        /// The job panicked.
        Panicked = "panicked",
        /// A commit's outcome is unknown, or a newer release wrote the entry.
        Unknown = "unknown",
        /// The run was interrupted before its job had finished. The work is not discarded: the run
        /// does not count as a failed attempt, and committed steps stay.
        ///
        /// Either the job's future was dropped, by the run's caller or at the end of a shutdown's
        /// grace period, or a shutdown or a pause kept its next step from starting, or it returned
        /// `Ok` without `ctx.complete` after it saw one. A job that watches `ctx.stopping()` and
        /// returns its own error has the outcome `failed` instead, and uses no attempt either.
        Dropped = "dropped",
        /// The lease expired during the run, usually because its process ended.
        Lost = "lost",
        /// An operator took the lease from the run.
        Revoked = "revoked",
        /// A newer generation took the lease from the run.
        Superseded = "superseded",
        /// An occurrence did not run.
        Skipped = "skipped",
        /// Work is no longer retried.
        GivenUp = "given_up",
        /// The action [`pause`](crate::admin::Admin::pause).
        Paused = "paused",
        /// The action [`resume`](crate::admin::Admin::resume).
        Resumed = "resumed",
        /// The action [`revoke`](crate::admin::Admin::revoke).
        Revoke = "revoke",
        /// The action [`raise_floor`](crate::admin::Admin::raise_floor).
        RaiseFloor = "raise_floor",
        /// The action [`trigger`](crate::admin::Admin::trigger).
        Trigger = "trigger",
        /// The action [`rerun`](crate::admin::Admin::rerun).
        Rerun = "rerun",
        /// The action [`retire`](crate::admin::Admin::retire).
        Retire = "retire",
        /// The action [`dismiss`](crate::admin::Admin::dismiss).
        Dismiss = "dismiss",
        /// The action [`retry`](crate::admin::Admin::retry).
        Retry = "retry",
        /// The job [postponed](crate::FenceCtx::postpone) its work.
        Postponed = "postponed",
        /// The action [`cancel`](crate::admin::Admin::cancel).
        Cancel = "cancel",
    }
}

impl HistoryOutcome {
    /// The outcomes that mean that something went wrong.
    pub const FAILURES: &'static [Self] =
        &[Self::Failed, Self::Panicked, Self::Unknown, Self::Lost, Self::GivenUp];

    /// Whether the entry is a run.
    #[must_use]
    pub fn is_run(self) -> bool {
        self < Self::Skipped || self == Self::Postponed
    }

    /// Whether the entry is an operator's action.
    #[must_use]
    pub fn is_action(self) -> bool {
        self >= Self::Paused && !self.is_run()
    }
}

named! {
    /// What a [`Request`](crate::admin::Request) is for.
    RequestKind {
        /// Run now.
        Trigger = "trigger",
        /// Run a past occurrence again.
        Rerun = "rerun",
        /// Run an occurrence if it is still unfinished.
        Retry = "retry",
    }
}

named! {
    /// What an operator can do with a unit of work. See
    /// [Incidents](crate::manual::incidents).
    WorkAction {
        /// [`trigger`](crate::admin::Admin::trigger).
        Trigger = "trigger",
        /// [`retry`](crate::admin::Admin::retry), with the unit's lease and key.
        Retry = "retry",
        /// [`rerun`](crate::admin::Admin::rerun).
        Rerun = "rerun",
        /// [`cancel`](crate::admin::Admin::cancel).
        Cancel = "cancel",
        /// [`dismiss`](crate::admin::Admin::dismiss).
        Dismiss = "dismiss",
        /// [`retire`](crate::admin::Admin::retire).
        Retire = "retire",
        /// [`pause`](crate::admin::Admin::pause).
        Pause = "pause",
        /// [`revoke`](crate::admin::Admin::revoke).
        Revoke = "revoke",
    }
}

named! {
    #[doc = page!("api/admin.UnfinishedCause")]
    UnfinishedCause {
        /// Its job gave it up, it used up `max_attempts`, or it had started and not succeeded when
        /// it left the `catch_up` window.
        GivenUp = "given_up",
        /// It had not started when more than `catch_up` later occurrences were due.
        Missed = "missed",
        /// It was not done when `start_within` ended, so no further attempt could start.
        TooLate = "too_late",
        /// It was due when its job was [retired](crate::Admin::retire), or its tenant left the
        /// list.
        Retired = "retired",
        /// No active schedule tries it, and nothing has retried it before it was overdue; a pause
        /// does not count. This applies to `once` work, and to a request with steps.
        NotRetried = "not_retried",
        /// An operator had [cancelled](crate::Admin::cancel) it, and has requested it again.
        Cancelled = "cancelled",
        /// It was due while its job was away, and the job has returned after an operator
        /// [retired](crate::Admin::retire) it. Another lease may have run it, so only a retry that
        /// names its key or its time runs it.
        WhileRetired = "while_retired",
        /// It was skipped, because [another job on its lease](crate::Admin::dismiss_conflicts) has
        /// used its work key. Only a dismissal closes it.
        Conflict = "conflict",
        /// It is not unfinished, but waits for its backoff or is postponed. Only
        /// [`with_dismissed`](crate::admin::Selector::with_dismissed) selects it.
        Waiting = "waiting",
        /// It is not unfinished, but has failed and is still tried. Only
        /// [`with_failing`](crate::admin::Selector::with_failing) selects it.
        Failing = "failing",
    }
}

named! {
    /// What came first: a [cancellation](crate::admin::Admin::cancel), a start, or a completion.
    CancelOutcome {
        /// The work was not running, and does not start any more.
        NotRunning = "not_running",
        /// A run had started it, and was revoked. What that run had committed stays.
        Revoked = "revoked",
        /// The work was completed first, so it is done.
        Completed = "completed",
    }
}

named! {
    /// Why no scheduler would run a [retry](crate::admin::Admin::retry) now.
    Obstacle {
        /// It is `once` work that no scheduler has run. No retry is stored.
        Once = "once",
        /// The job is retired on this lease. No retry is stored.
        Retired = "retired",
        /// The schedulers reject the job as invalid.
        Rejected = "rejected",
        /// The service starts the job with `run` or `repeat`, which ignore requests.
        NoScheduler = "no_scheduler",
        /// The lease, the job or everything is paused.
        Paused = "paused",
        /// The work has the cause [`WhileRetired`](UnfinishedCause::WhileRetired), and the selector
        /// does not name that one period. No retry is stored.
        NeedsKey = "needs_key",
        /// The work has the cause [`Conflict`](UnfinishedCause::Conflict). No retry is stored,
        /// because it could continue the steps of the other job.
        Conflict = "conflict",
        /// The job is [turned off](crate::Work::enabled) on this lease. No retry is stored.
        Disabled = "disabled",
    }
}

impl Obstacle {
    /// Whether a retry is stored all the same, and waits.
    pub(crate) fn stores_retry(self) -> bool {
        matches!(self, Self::Rejected | Self::NoScheduler | Self::Paused)
    }

    /// The cause and the fix, to follow a number of units.
    #[must_use]
    pub fn advice(self) -> &'static str {
        match self {
            Self::Once => "must be started by the service, with `run`: no scheduler has it",
            Self::Retired => "cannot be retried: the job is retired. Schedule it again first",
            Self::Disabled => "cannot be retried: the job is disabled. Enable it first",
            Self::Rejected => "must wait: the job is rejected as invalid. Fix its options",
            Self::NoScheduler => "must wait: no scheduler has the job. Add it to one",
            Self::Paused => "must wait: the job or its lease is paused. Resume it",
            Self::Conflict => {
                "cannot be retried: another job has used its work key. Unless a rerun or another \
                 lease has run the period, settle it yourself. Then use `fence dismiss`"
            }
            Self::NeedsKey => {
                "cannot be retried in bulk: the job was retired, and another lease may have run \
                 the period. Check that, then use `fence retry` with that period's `--key`"
            }
        }
    }
}
