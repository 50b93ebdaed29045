//! Decides how a run has ended. It goes by what fence has recorded, and never by the job's error.

use std::{borrow::Cow, time::Duration};

use super::{Halt, Loss, RunState, Stage, Stop, TxEnd, transaction::DROPPED};
use crate::{
    base::model::run_end::{Decision, NoRetry, WorkEnd, outcome},
    db::Outcome,
};

const LEAKED: &str = "it was leaked: neither committed nor dropped";
const LEAKED_COMMIT: &str =
    "whether the last transaction was committed is unknown: its future was leaked";

/// How the job has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum JobEnd {
    Ok,
    Err,
    Panicked,
    /// By fence, because the lease was lost or a shutdown's grace period was over.
    Dropped,
    /// The caller has dropped the whole run.
    Cancelled,
    /// It has returned `Ok`, but fence's own write of the completion record was rejected.
    RecordRejected,
    /// It has returned `Ok`, but the outcome of that write is unknown.
    RecordUnknown,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Verdict {
    pub(crate) report: Report,
    /// How the last transaction has ended that had something to commit.
    pub(crate) last: Option<Outcome>,
    /// The word for the lease's row, the history and the metrics.
    pub(crate) outcome: &'static str,
    pub(crate) work: WorkEnd,
    /// The job has stopped as it was asked to, so its error is not logged as a failure.
    pub(crate) stopped_for: Option<Stop>,
    /// Why a transaction of a successful run was not committed. That is logged as a warning.
    pub(crate) uncommitted: Option<&'static str>,
}

/// What the caller gets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Report {
    /// The job's own value.
    Succeeded,
    /// The job's own error or panic.
    Failed,
    GivenUp(NoRetry),
    Postponed(Duration),
    Unknown(Cow<'static, str>),
    Lost(Loss),
    Dropped,
    Uncommitted(Uncommitted),
}

/// Why the job's `Ok` does not count.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Uncommitted {
    /// See [`TxEnd::Abandoned`].
    Abandoned(&'static str),
    Halted(Halt),
    CutShort(Stop),
    /// The job has seen the stop, and has not called `ctx.complete`.
    Stopped(Stop),
    /// The job has called `ctx.complete`, but no such call has committed.
    FailedCompletion,
}

impl RunState {
    pub(crate) fn verdict(&self, end: JobEnd) -> Verdict {
        let last = self.last();
        let report = match end {
            JobEnd::Ok => self.after_ok(last.as_ref()),
            JobEnd::Err => self.unknown_or_lost().unwrap_or_else(|| self.after_error()),
            JobEnd::Panicked => Report::Failed,
            JobEnd::Dropped => self.unknown_or_lost().unwrap_or(Report::Dropped),
            JobEnd::Cancelled => Report::Dropped,
            JobEnd::RecordRejected => Report::Lost(self.loss().unwrap_or(Loss::Unconfirmed(None))),
            JobEnd::RecordUnknown => Report::Unknown(self.unknown().unwrap_or_default()),
        };
        let is_cut_short =
            self.is_cut_short || matches!(report, Report::Uncommitted(Uncommitted::Stopped(_)));
        let (outcome, mut work) = match &report {
            _ if end == JobEnd::Panicked => (outcome::PANICKED, WorkEnd::Failed),
            Report::Succeeded => (outcome::SUCCEEDED, WorkEnd::Succeeded),
            Report::Lost(_) => (outcome::LOST, WorkEnd::Lost),
            Report::Unknown(_) => (outcome::UNKNOWN, WorkEnd::Failed),
            Report::Postponed(delay) => (outcome::POSTPONED, WorkEnd::Postponed(*delay)),
            Report::GivenUp(why) if self.has_work_key => (outcome::FAILED, WorkEnd::GivenUp(*why)),
            Report::Dropped => (outcome::DROPPED, WorkEnd::Interrupted),
            _ if is_cut_short => (outcome::DROPPED, WorkEnd::Interrupted),
            // The error may only say that the job has stopped early, so it costs no attempt.
            _ if self.stop.is_some() => (outcome::FAILED, WorkEnd::Interrupted),
            _ => (outcome::FAILED, WorkEnd::Failed),
        };
        // However the run has ended, a retry would repeat what has happened without a record.
        if let Some(why) = self.halted().and_then(Halt::no_retry)
            && self.loss().is_none_or(|loss| loss.keeps_row())
        {
            work = WorkEnd::GivenUp(why);
        }

        let has_stopped = work == WorkEnd::Interrupted
            && report != Report::Dropped
            && (self.is_paused() || is_cut_short);
        let uncommitted = match last {
            _ if report != Report::Succeeded => None,
            Some(TxEnd::Abandoned(why)) => Some(why),
            _ => self.transactions.has_dropped_writes.then_some(DROPPED),
        };
        Verdict {
            report,
            last: last.as_ref().map(TxEnd::outcome),
            outcome,
            work,
            stopped_for: has_stopped.then(|| self.stop.unwrap_or(Stop::Shutdown)),
            uncommitted,
        }
    }

    fn after_ok(&self, last: Option<&TxEnd>) -> Report {
        if let Some(loss) = self.loss_of_pool() {
            return self.unknown().map_or(Report::Lost(loss), Report::Unknown);
        }
        if self.is_cut_short && !self.is_completed() {
            let why = Uncommitted::CutShort(self.stop.unwrap_or(Stop::Shutdown));
            return self.unknown().map_or(Report::Uncommitted(why), Report::Unknown);
        }
        if self.is_told_to_stop && !self.is_completed() {
            let why = Uncommitted::Stopped(self.stop.unwrap_or(Stop::Shutdown));
            return self.unknown_or_lost().unwrap_or(Report::Uncommitted(why));
        }
        // A job that ends with a commit has handled any earlier unknown outcome, and needs its
        // lease no longer.
        let ends_with_commit = matches!(last, Some(TxEnd::Committed(_)))
            && self.transactions.stale_turn < self.transactions.last_turn;
        // An ordinary commit does not replace the writes of a completion that has failed.
        let lacks_completion = self.wants_completion && !self.is_completed();
        if ends_with_commit && self.halted().is_none() && !lacks_completion {
            return Report::Succeeded;
        }
        if self.is_completed() {
            return self.unknown().map_or(Report::Succeeded, Report::Unknown);
        }
        if let Some(report) = self.unknown_or_lost() {
            return report;
        }
        match (self.halted(), last) {
            (Some(halt), _) => Report::Uncommitted(Uncommitted::Halted(halt.clone())),
            (None, Some(TxEnd::Abandoned(why))) => Report::Uncommitted(Uncommitted::Abandoned(why)),
            (None, _) if lacks_completion => Report::Uncommitted(Uncommitted::FailedCompletion),
            (None, _) => Report::Succeeded,
        }
    }

    fn after_error(&self) -> Report {
        if self.is_completed() {
            return Report::Failed;
        }
        if let Some(why) = self.halted().and_then(Halt::no_retry) {
            return Report::GivenUp(why);
        }
        match self.decision {
            Some(Decision::Postpone(delay)) => Report::Postponed(delay),
            // A job that gives up on every error must not do so for an error of fence.
            _ if self.is_cut_short || self.halted().is_some() => Report::Failed,
            Some(Decision::GiveUp(why)) => Report::GivenUp(why),
            None if self.unstorable_steps.is_empty() => Report::Failed,
            None => Report::GivenUp(NoRetry::UnstorableResult),
        }
    }

    fn unknown_or_lost(&self) -> Option<Report> {
        self.unknown().map(Report::Unknown).or_else(|| self.loss().map(Report::Lost))
    }

    /// A halt does not matter once the work is completed.
    fn halted(&self) -> Option<&Halt> {
        self.halts.first().filter(|_| !self.is_completed())
    }

    fn unknown(&self) -> Option<Cow<'static, str>> {
        let leaked = self.has_leaked_commit().then_some(LEAKED_COMMIT.into());
        self.transactions.unknown.clone().or(leaked)
    }

    /// The job's future is gone, so a transaction that has not ended was leaked.
    fn last(&self) -> Option<TxEnd> {
        if self.has_leaked_commit() {
            Some(TxEnd::Unknown(LEAKED_COMMIT.into()))
        } else if self.transactions.any(&[Stage::Unused, Stage::InClosure, Stage::Used]) {
            Some(TxEnd::Abandoned(LEAKED))
        } else {
            self.transactions.last.clone()
        }
    }

    fn has_leaked_commit(&self) -> bool {
        !self.is_settled() || self.transactions.any(&[Stage::Guarded])
    }
}
