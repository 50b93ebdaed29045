//! Decodes a work row into its [`Phase`]. No other Rust code interprets `max_attempts = 0`, a null
//! `backoff` or the outcome `postponed`.
//!
//! The status has the same rules as SQL, in `admin/sql/health`, because it filters many
//! leases. The test `phases` compares the two over generated rows.

use super::{
    continuous::STABLE_AFTER,
    rows::{WorkKind, WorkRow, WorkState},
    snapshot::{CLOCK_TOLERANCE, Snapshot},
};
use crate::base::model::{
    run_end::outcome::{LOST, POSTPONED, REVOKED, SUPERSEDED},
    status_names::UnfinishedCause,
};

/// The `max_attempts` that `ctx.give_up` stores.
const REFUSED: Option<i64> = Some(0);
/// Each period has its own attempts, so a frequent job that kills its process would be retried at
/// once in every period. A period that crashes right after another waits this many first backoffs.
pub(crate) const REPEATED_CRASH_BACKOFFS: i64 = 5;

/// Where a unit of work stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    /// It waits for its first or its next attempt.
    Waiting(Delay),
    /// An attempt holds the lease.
    Running,
    /// An attempt has lost the lease without reporting its end. The work waits for the next one.
    Lost(Delay),
    /// fence no longer tries it, for the row's `cause`. New options can reopen it.
    Stopped,
    /// Its job has called `ctx.give_up`, so no change of options reopens it.
    Refused,
    /// An operator has closed it. `run` can still start it, unless it has steps.
    Dismissed(Delay),
    /// An operator has closed it, and only an operator's request starts it again.
    Cancelled,
    /// It has a completion record, which wins over its row.
    Done,
}

/// What the next attempt waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Delay {
    /// Nothing: the work is new, was interrupted, or an operator has requested it.
    None,
    /// The backoff after a failure.
    Backoff,
    /// The time that the job has passed to `ctx.postpone`.
    Postponed,
}

impl Phase {
    /// Whether the work is still being tried.
    pub(crate) fn is_open(self) -> bool {
        matches!(self, Self::Waiting(_) | Self::Running | Self::Lost(_))
    }

    pub(crate) fn delay(self) -> Delay {
        match self {
            Self::Waiting(delay) | Self::Lost(delay) | Self::Dismissed(delay) => delay,
            Self::Running | Self::Stopped | Self::Refused | Self::Cancelled | Self::Done => {
                Delay::None
            }
        }
    }
}

impl WorkRow {
    /// The phase of a row that is neither done nor running. [`Snapshot::phase`] checks both.
    pub(crate) fn phase(&self) -> Phase {
        let delay = match self.backoff {
            None => Delay::None,
            Some(_) if self.outcome.as_deref() == Some(POSTPONED) => Delay::Postponed,
            Some(_) => Delay::Backoff,
        };
        match self.state {
            WorkState::Waiting => Phase::Waiting(delay),
            WorkState::Running => Phase::Lost(delay),
            WorkState::Unfinished | WorkState::Dropped if self.max_attempts == REFUSED => {
                Phase::Refused
            }
            WorkState::Unfinished | WorkState::Dropped => Phase::Stopped,
            WorkState::Dismissed if self.cause == Some(UnfinishedCause::Cancelled) => {
                Phase::Cancelled
            }
            WorkState::Dismissed => Phase::Dismissed(delay),
        }
    }

    pub(crate) fn is_open(&self) -> bool {
        self.phase().is_open()
    }

    /// The number of the attempt after which the work is given up. The status counts all
    /// attempts, including those that a step or a request has forgiven.
    pub(crate) fn last_allowed_attempt(&self) -> Option<i64> {
        let limit = self.max_attempts.filter(|_| self.max_attempts != REFUSED)?;
        Some(limit.saturating_add(self.forgiven_attempts))
    }

    /// In microseconds: how long after the end of the latest attempt the next one is due.
    pub(super) fn delay_length(&self) -> i64 {
        self.backoff.unwrap_or(0)
    }
}

impl Snapshot {
    pub(crate) fn phase(&self, row: &WorkRow) -> Phase {
        if self.is_done(row) {
            Phase::Done
        } else if self.is_running(row) {
            Phase::Running
        } else {
            row.phase()
        }
    }

    /// A range is never done as a whole.
    pub(crate) fn is_done(&self, row: &WorkRow) -> bool {
        row.units <= 1 && self.completion(&row.completion_key).is_some()
    }

    /// The expiry of the lease of the row's attempt, if that attempt has not ended. Work that `run`
    /// starts after a dismissal keeps that state.
    fn expiry(&self, row: &WorkRow) -> Option<i64> {
        let lease = self.lease.as_ref().filter(|it| Some(&it.owner) == row.owner_token.as_ref())?;
        matches!(row.state, WorkState::Running | WorkState::Dismissed).then_some(lease.until)
    }

    /// The row's attempt has not ended, and no takeover has ruled out an open transaction of it.
    pub(super) fn may_still_commit(&self, row: &WorkRow) -> bool {
        self.expiry(row).is_some()
    }

    /// The row's attempt has the lease, or had it until it expired and may still commit a step.
    pub(crate) fn is_unreleased(&self, row: &WorkRow) -> bool {
        self.expiry(row).is_some_and(|until| until > 0)
    }

    /// The row's attempt holds the lease. A guard may have completed its work already.
    pub(crate) fn is_running(&self, row: &WorkRow) -> bool {
        self.expiry(row).is_some_and(|until| until > self.now)
    }

    /// How the row's latest attempt ended, if it is not running.
    pub(crate) fn outcome(&self, row: &WorkRow) -> Option<String> {
        let Phase::Lost(_) = row.phase() else { return row.outcome.clone() };
        let released = self.lease.as_ref().filter(|lease| lease.until == 0);
        let of_attempt = released.filter(|lease| {
            // A revocation clears the lease's owner.
            let is_revoked = matches!(lease.outcome.as_deref(), Some(REVOKED | SUPERSEDED));
            Some(&lease.owner) == row.owner_token.as_ref() || (lease.owner.is_empty() && is_revoked)
        });
        let outcome = of_attempt.and_then(|lease| lease.outcome.clone());
        Some(outcome.unwrap_or_else(|| LOST.to_owned()))
    }

    /// When the row's latest attempt ended. A lost run ends at its expiry.
    pub(super) fn attempt_end(&self, row: &WorkRow) -> i64 {
        let ended = row.retry_at.unwrap_or(0).saturating_sub(row.delay_length());
        ended.max(self.expiry(row).unwrap_or(0))
    }

    /// When the row may start. A time that was stored while the clock was ahead does not count.
    pub(crate) fn retry_at(&self, row: &WorkRow) -> i64 {
        match self.attempt_end(row) {
            ended if ended > self.now.saturating_add(CLOCK_TOLERANCE) => 0,
            ended if self.outcome(row).as_deref() == Some(LOST) => {
                self.retry_after_loss(row, ended)
            }
            ended => ended.saturating_add(row.delay_length()),
        }
    }

    /// The wait for the lease's expiry has delayed the work already, and one crash says nothing
    /// about the job. Later ones still slow down a job that kills its process.
    fn retry_after_loss(&self, row: &WorkRow, ended: i64) -> i64 {
        let backoff = row.delay_length();
        let started = row.retry_at.unwrap_or(0).saturating_sub(backoff);
        let has_expired = ended > started;
        // A takeover has stored this outcome, and the run that it has started has not changed it.
        let follows_crash = has_expired
            && self.lease.as_ref().is_some_and(|lease| lease.outcome.as_deref() == Some(LOST));
        let earliest = match row.kind {
            WorkKind::Occurrence if row.attempts == 1 && follows_crash => {
                started.saturating_add(backoff.saturating_mul(REPEATED_CRASH_BACKOFFS))
            }
            _ if row.counted_attempts() <= 1 => ended,
            WorkKind::Continuous if ended.saturating_sub(started) >= STABLE_AFTER => ended,
            // Its backoff is so short that the TTL would hide most of it.
            WorkKind::Continuous => ended.saturating_add(backoff),
            _ => started.saturating_add(backoff),
        };
        earliest.max(ended)
    }
}
