//! The lease table: one row a lease.

use std::{future::Future, sync::Arc, time::Duration};

use crate::backend::{Conn, Driver, Tables};
use crate::{
    error::{Error, ErrorKind},
    model::{
        lease::{FenceToken, LeaseName, OwnerToken, Settings},
        work::{PieceOfWork, WorkQuery},
    },
    plan::attempt::Attempt,
};

/// One term of a lease, from its acquisition to its release or loss, as the database knows it.
#[derive(Clone, Debug)]
pub struct Identity {
    pub(crate) name: LeaseName,
    pub(crate) owner: OwnerToken,
    pub(crate) token: FenceToken,
    /// What its run does, if that is to be done once.
    pub(crate) work: Option<PieceOfWork>,
    pub(crate) attempt: Option<Arc<Attempt>>,
}

impl Identity {
    pub(crate) fn claim(&self) -> Claim {
        let Self { name, owner, token, attempt, .. } = self.clone();
        Claim { name, owner, token: Some(token), attempt }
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
pub struct Claim {
    pub(crate) name: LeaseName,
    pub(crate) owner: OwnerToken,
    pub(crate) token: Option<FenceToken>,
    pub(crate) attempt: Option<Arc<Attempt>>,
}

/// How runs end, in the lease's row. Others have failed, and say why.
pub(crate) mod run_outcome {
    pub(crate) const SUCCEEDED: &str = "succeeded";
    /// The lease has expired, or another run has taken it over.
    pub(crate) const LOST: &str = "lost";
    pub(crate) const REVOKED: &str = "revoked";
    /// By a newer generation.
    pub(crate) const SUPERSEDED: &str = "superseded";
    /// By its caller, or by the shutdown.
    pub(crate) const DROPPED: &str = "dropped";
}

/// A row of the lease table. The remaining time is measured by the database's clock, and negative
/// once the lease has expired.
#[derive(Clone, Debug)]
pub struct LeaseRow {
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
    /// How the last run ended that has ended, and when.
    pub(crate) outcome: Option<String>,
    pub(crate) ended_at_us: Option<i64>,
    pub(crate) succeeded_at_us: Option<i64>,
    /// Why nobody may acquire the lease.
    pub(crate) paused: Option<String>,
}

impl LeaseRow {
    pub(crate) fn remaining(&self) -> Duration {
        Duration::from_micros(self.remaining_us.try_into().unwrap_or(0))
    }

    pub(crate) fn is_of(&self, id: &Identity) -> bool {
        self.owner == id.owner.to_string() && self.token == id.token.get()
    }
}

/// The answer to an acquire.
#[derive(Debug)]
pub struct Asked {
    /// As it is afterwards: its owner token tells whether the lease was acquired.
    pub(crate) row: LeaseRow,
    /// The key of the work that was asked for, if that is to be done once.
    pub(crate) work: Option<String>,
    /// By which run and when it was done.
    pub(crate) done_token: Option<i64>,
    pub(crate) done_at_us: Option<i64>,
    /// The number of the claim's attempt, if it was stored.
    pub(crate) attempt: Option<i64>,
}

#[cfg(any(feature = "mysql", feature = "postgres", feature = "sqlite"))]
impl Asked {
    /// Where each run does work of its own.
    pub(crate) fn row(row: LeaseRow) -> Self {
        Self { row, work: None, done_token: None, done_at_us: None, attempt: None }
    }
}

/// How the renewal of one lease was answered.
#[derive(Debug)]
pub enum Renewal {
    /// The lease lives this long from the moment of the answer.
    Renewed(Duration),
    /// The row as it is now: of another term, expired or (`None`) deleted; or still that of the
    /// live lease, and then it was only locked.
    Unchanged(Option<LeaseRow>),
    /// Another transaction has the file locked, so the expiry that can be read may be outdated.
    Blocked,
}

/// Reads and changes the lease table. Every function is a short transaction of its own at READ
/// COMMITTED.
pub trait LeaseRows: Driver {
    /// How many leases are renewed or released in one statement, which must be answered soon on a
    /// busy server too.
    const BATCH: usize;

    /// Creates the lease, or takes an expired one over, unless the `work` is done. That is asked
    /// again behind the lock of the lease's row: the run that has done it may have ended meanwhile.
    ///
    /// Changes nothing if the new token would not be above `floor`. `None`: there is no row, or the
    /// run has a generation that is not the recorded one.
    fn acquire(
        conn: &mut Conn<Self>,
        tables: &Tables,
        claim: &Claim,
        floor: i64,
        settings: &Settings,
        holder: &str,
        work: Option<&WorkQuery>,
    ) -> impl Future<Output = Result<Option<Asked>, sqlx::Error>> + Send;
    /// Waits until everything that this connection can see has reached the synchronous standbys. A
    /// commit whose response was lost can be visible before that.
    fn await_replication(
        _conn: &mut Conn<Self>,
        _tables: &Tables,
        _name: &LeaseName,
    ) -> impl Future<Output = Result<(), sqlx::Error>> + Send {
        async { Ok(()) }
    }
    /// Renews many leases, each for its time to live; answers in the order of the question.
    fn renew(
        conn: &mut Conn<Self>,
        tables: &Tables,
        terms: &[(Identity, Duration)],
    ) -> impl Future<Output = Result<Vec<Renewal>, sqlx::Error>> + Send;
    /// Ends many terms, as far as they have not ended, and notes how their runs ended, where there
    /// were any; rows and tokens stay. Answers in the order of the question. False: the row was
    /// locked, and the release is to be asked again.
    fn release(
        conn: &mut Conn<Self>,
        tables: &Tables,
        ended: &[(Claim, Option<String>)],
    ) -> impl Future<Output = Result<Vec<bool>, sqlx::Error>> + Send;
    /// One row, or all of them in the order of their names.
    fn select(
        conn: &mut Conn<Self>,
        tables: &Tables,
        name: Option<&LeaseName>,
    ) -> impl Future<Output = Result<Vec<LeaseRow>, sqlx::Error>> + Send;
    /// Notes how far the job is. False: the lease is not held by this term.
    fn set_progress(
        conn: &mut Conn<Self>,
        tables: &Tables,
        id: &Identity,
        text: &str,
    ) -> impl Future<Output = Result<bool, sqlx::Error>> + Send;
    /// Makes the row of a lease that was never held, if it has none: free, with token 1.
    fn create(
        conn: &mut Conn<Self>,
        tables: &Tables,
        name: &LeaseName,
    ) -> impl Future<Output = Result<(), sqlx::Error>> + Send;
    /// Keeps everybody from acquiring the lease, for this reason, or (`None`) no more. False: there
    /// is no such lease.
    fn pause(
        conn: &mut Conn<Self>,
        tables: &Tables,
        name: &LeaseName,
        reason: Option<&str>,
    ) -> impl Future<Output = Result<bool, sqlx::Error>> + Send;
    /// The first step of a revocation: the lease expires at once, so that no new guard passes.
    fn expire(
        conn: &mut Conn<Self>,
        tables: &Tables,
        name: &LeaseName,
    ) -> impl Future<Output = Result<Option<LeaseRow>, sqlx::Error>> + Send;
    /// The second step: raises the token as a takeover does, to `floor` at least, if the token
    /// still is `from`. `None`: fenced transactions were open for as long as `limit`.
    fn raise(
        conn: &mut Conn<Self>,
        tables: &Tables,
        name: &LeaseName,
        from: i64,
        floor: i64,
        limit: Duration,
    ) -> impl Future<Output = Result<Option<LeaseRow>, sqlx::Error>> + Send;
}
