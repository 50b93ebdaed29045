//! A lease as the database knows it, and the results of queries about it.

use std::{
    ops::RangeInclusive,
    sync::{Arc, Mutex, PoisonError, atomic::AtomicBool},
    time::Duration,
};

use super::{Bookkeeping, Row, Values, WorkStart, values};
use crate::base::{
    error::{Error, ErrorKind},
    model::{
        lease::{FenceToken, LeaseName, OwnerToken},
        pauses::Pauses,
        run_end::outcome::SUCCEEDED,
        work::UnitOfWork,
    },
};

/// One acquisition of a lease, until its release or loss.
#[derive(Clone, Debug)]
pub struct Identity {
    pub(crate) name: LeaseName,
    pub(crate) owner: OwnerToken,
    pub(crate) token: FenceToken,
    /// The run's unit of work, if it has one.
    pub(crate) work: Option<UnitOfWork>,
    pub(crate) bookkeeping: Arc<dyn Bookkeeping>,
    pub(crate) receipts: Arc<RunReceipts>,
}

/// The receipts that a run must delete.
#[derive(Debug, Default)]
pub(crate) struct RunReceipts {
    /// The run has used another driver, whose transactions always write receipts.
    pub(crate) has_other_driver: AtomicBool,
    spent: Mutex<Vec<String>>,
}

impl RunReceipts {
    /// Notes that the receipt of the transaction `tx_id` is no longer needed. Returns how many such
    /// receipts wait for their deletion.
    pub(crate) fn spend(&self, tx_id: &str) -> usize {
        let mut spent = self.spent.lock().unwrap_or_else(PoisonError::into_inner);
        spent.push(tx_id.to_owned());
        spent.len()
    }

    pub(crate) fn take_spent(&self) -> Vec<String> {
        let mut spent = self.spent.lock().unwrap_or_else(PoisonError::into_inner);
        std::mem::take(&mut spent)
    }
}

impl Identity {
    pub(crate) fn values(&self) -> Values {
        values!(lease: self.name, owner: self.owner, token: self.token)
    }

    pub(crate) fn claim(&self) -> Claim {
        Claim { name: self.name.clone(), owner: self.owner, bookkeeping: self.bookkeeping.clone() }
    }

    pub(crate) fn error(&self, kind: ErrorKind, message: impl Into<String>) -> Error {
        self.named_in(Error::new(kind, message))
    }

    /// The error with the lease and the token in its text.
    pub(crate) fn named_in(&self, error: Error) -> Error {
        error.of_lease(&self.name).with_token(self.token.get())
    }
}

/// An acquisition whose token need not be known: no owner token is given out twice.
#[derive(Clone, Debug)]
pub(crate) struct Claim {
    pub(crate) name: LeaseName,
    pub(crate) owner: OwnerToken,
    pub(crate) bookkeeping: Arc<dyn Bookkeeping>,
}

/// A row of the lease table. The remaining time is measured by the database's clock, and negative
/// once the lease has expired.
#[derive(Clone, Debug, Default)]
pub(crate) struct LeaseRow {
    pub(crate) name: String,
    pub(crate) owner: String,
    pub(crate) token: i64,
    pub(crate) holder: String,
    pub(crate) remaining_us: i64,
    /// 0 once the lease was released or revoked.
    pub(crate) leased_until_us: i64,
    pub(crate) acquired_at_us: i64,
    pub(crate) renewed_at_us: i64,
    pub(crate) progress: Option<String>,
    /// The outcome and the end of the latest finished run.
    pub(crate) outcome: Option<String>,
    pub(crate) ended_at_us: Option<i64>,
    pub(crate) succeeded_at_us: Option<i64>,
    /// The reason for the lease's pause, if it is paused.
    pub(crate) paused: Option<String>,
}

impl LeaseRow {
    /// From the [`COLUMNS`](super::leases::COLUMNS).
    pub(crate) fn decode(row: &Row) -> sqlx::Result<Self> {
        Ok(Self {
            name: row.text("lease_name")?,
            owner: row.text("owner_token")?,
            token: row.int("fence_token")?,
            holder: row.text("holder")?,
            remaining_us: row.int("remaining_us")?,
            leased_until_us: row.int("leased_until_us")?,
            acquired_at_us: row.int("acquired_at_us")?,
            renewed_at_us: row.int("renewed_at_us")?,
            progress: row.opt_text("progress")?,
            outcome: row.opt_text("outcome")?,
            ended_at_us: row.opt_int("ended_at_us")?,
            succeeded_at_us: row.opt_int("succeeded_at_us")?,
            paused: row.opt_text("paused")?,
        })
    }

    pub(crate) fn remaining(&self) -> Duration {
        Duration::from_micros(self.remaining_us.try_into().unwrap_or(0))
    }

    /// The lease has ended without a success, so its owner may have left a transaction open.
    pub(crate) fn may_be_blocked(&self) -> bool {
        let was_released = self.leased_until_us == 0;
        let has_failed = self.outcome.as_deref().is_some_and(|outcome| outcome != SUCCEEDED);
        self.remaining_us <= 0 && !self.owner.is_empty() && (!was_released || has_failed)
    }

    pub(crate) fn is_of(&self, id: &Identity) -> bool {
        self.owner == id.owner.to_string() && self.token == id.token.get()
    }
}

/// The response to an acquire.
#[derive(Debug, Default)]
pub(crate) struct AcquireResponse {
    /// The row after the acquire. Its owner token shows whether the acquire succeeded.
    pub(crate) row: LeaseRow,
    /// The work key that the acquire checked, if the job has one.
    pub(crate) work: Option<String>,
    /// The token and the time of the work's completion record, if it has one.
    pub(crate) done_token: Option<i64>,
    pub(crate) done_at_us: Option<i64>,
    pub(crate) start: WorkStart,
}

/// The result of renewing one lease.
#[derive(Debug)]
pub(crate) enum Renewal {
    /// The time until the lease expires, and the reason for its pause if it is paused.
    Renewed(Duration, Option<String>),
    /// The current row: it has another owner, has expired, or was deleted (`None`). If it is still
    /// this run's and live, it was only locked.
    Unchanged(Option<LeaseRow>),
    /// Another transaction has the file locked, so the expiry that can be read may be outdated.
    Blocked,
}

impl Renewal {
    /// From `renewed_us` and the lease's columns, all of which can be NULL.
    pub(super) fn decode(row: &Row) -> sqlx::Result<Self> {
        Ok(match (row.opt_int("renewed_us")?, row.opt_int("fence_token")?) {
            (Some(_), _) => Self::Renewed(
                Duration::from_micros(row.count("renewed_us")?),
                row.opt_text("paused")?,
            ),
            (None, token) => Self::Unchanged(token.map(|_| LeaseRow::decode(row)).transpose()?),
        })
    }
}

/// The results for the leases of a batch, in order, and the pauses of whole jobs.
pub struct Renewals(pub(crate) Vec<Renewal>, pub(crate) Pauses);

/// A released lease that a scheduler wants.
#[derive(Clone, Debug)]
pub(crate) struct Wanted {
    pub(crate) claim: Claim,
    pub(crate) job: Arc<str>,
    /// As last read.
    pub(crate) token: i64,
    /// The lease is acquired only while the database's clock is in this range.
    pub(crate) valid: RangeInclusive<i64>,
    pub(crate) ttl: Duration,
}
