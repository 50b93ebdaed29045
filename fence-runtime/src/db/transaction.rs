//! Fenced transactions and reads: what a database does at their beginning and at their end.

use async_trait::async_trait;

use std::time::Duration;

use super::{Identity, Link, List, Sql, StepRecord, Tables, Values, done};

#[doc = page!("api/Isolation")]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
#[non_exhaustive]
pub enum Isolation {
    /// Every statement sees what was committed before it.
    #[default]
    ReadCommitted,
    /// Every statement sees what was committed before the first.
    RepeatableRead,
    /// As if transactions ran one after the other.
    Serializable,
}

impl Isolation {
    /// The level in SQL.
    pub(crate) fn level(self) -> &'static str {
        match self {
            Self::ReadCommitted => "READ COMMITTED",
            Self::RepeatableRead => "REPEATABLE READ",
            Self::Serializable => "SERIALIZABLE",
        }
    }
}

/// How a fenced transaction is to be opened.
#[derive(Clone, Copy, Debug)]
pub struct Opening {
    pub(crate) isolation: Isolation,
    /// The builder or the transaction's options have set the level.
    pub(crate) is_isolation_chosen: bool,
    /// The level is the fence's default, and not a choice for this transaction.
    pub(crate) inherits_isolation: bool,
    /// The server ends the transaction when no statement comes for this long (where it can).
    pub(crate) idle_limit: Duration,
    /// The server ends a statement that waits for a lock for this long (where it can).
    pub(crate) lock_limit: Option<Duration>,
    /// The server ends a statement that takes this long (where it can).
    pub(crate) statement_limit: Option<Duration>,
    /// The lease's time to live, where the guard renews it.
    pub(crate) ttl: Duration,
    /// The transaction writes a receipt.
    pub(crate) receipt: bool,
    /// The transaction uses only fence's tables, so on Citus it does not wait for workers.
    pub(crate) is_local: bool,
}

/// What a fenced transaction leaves of the lease when it is committed.
#[derive(Debug)]
pub enum LeaseAfter {
    /// With its time to live, where the commit renews the lease; and with the record of a step.
    Held(Duration, Option<Box<dyn StepRecord>>),
    /// The commit releases the lease too.
    Released,
    /// The commit completes the work, and another transaction then releases the lease.
    Completed { logs_success: bool },
}

impl LeaseAfter {
    /// What fence writes before COMMIT.
    pub(super) fn writes(&self, id: &Identity, tx_id: &str) -> List {
        match self {
            Self::Held(_, record) => record.iter().map(|it| it.write(id, tx_id)).collect(),
            Self::Released => done::complete(id),
            Self::Completed { logs_success: false } => done::write_record(id),
            Self::Completed { logs_success: true } => {
                done::write_record(id).then(id.bookkeeping.log_success(id))
            }
        }
    }

    /// Takes the updates of the lease's and the work's row out of this commit.
    pub(crate) fn take_updates(&mut self, id: &Identity, level: Isolation) -> Option<List> {
        if let Self::Held(_, record) = self {
            return record.as_mut()?.take_updates(id);
        }
        // At SERIALIZABLE, updating the history would make unrelated completions conflict.
        let logs_success = level != Isolation::Serializable;
        *self = Self::Completed { logs_success };
        Some(if logs_success { done::release_logged(id) } else { done::release(id) })
    }

    pub(crate) fn record(&self) -> Option<&dyn StepRecord> {
        if let Self::Held(_, record) = self { record.as_deref() } else { None }
    }
}

/// How a transaction ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The database has confirmed its COMMIT.
    Committed,
    /// The transaction wrote nothing.
    RolledBack,
    /// All or part of the transaction may have been committed.
    Unknown,
}

/// The end of a transaction, and what it means for the connection.
#[derive(Debug)]
pub struct End {
    pub(crate) outcome: Outcome,
    /// Why it did not end as requested; empty if it did.
    pub(crate) why: &'static str,
    /// The database's error.
    pub(crate) error: Option<sqlx::Error>,
    /// No response arrived, or it belonged to another query. A receipt may still show the outcome
    /// of a commit. A rollback happens when the connection is closed.
    pub(crate) lacks_response: bool,
    /// The job's SQL had ended the transaction, and may have committed it without fence's record.
    pub(crate) is_early: bool,
    /// The connection is outside of every transaction, and its session is as it was made.
    pub(crate) reusable: bool,
    /// How long the lease lives from the commit on, where that has renewed it.
    pub(crate) renewed: Option<Duration>,
}

impl End {
    fn new(outcome: Outcome, why: &'static str, error: Option<sqlx::Error>) -> Self {
        Self {
            outcome,
            why,
            error,
            lacks_response: false,
            is_early: false,
            reusable: false,
            renewed: None,
        }
    }

    pub(crate) fn committed() -> Self {
        Self::new(Outcome::Committed, "", None)
    }

    pub(crate) fn rolled_back() -> Self {
        Self::new(Outcome::RolledBack, "", None)
    }

    pub(crate) fn unknown(why: &'static str, error: impl Into<Option<sqlx::Error>>) -> Self {
        Self::new(Outcome::Unknown, why, error.into())
    }

    pub(crate) fn early(why: &'static str, error: impl Into<Option<sqlx::Error>>) -> Self {
        Self { is_early: true, ..Self::unknown(why, error) }
    }

    /// A COMMIT whose response was lost.
    pub(crate) fn lost_response(why: &'static str, error: impl Into<Option<sqlx::Error>>) -> Self {
        Self { lacks_response: true, ..Self::unknown(why, error) }
    }

    /// A ROLLBACK that was not confirmed: the database rolls back when the connection is closed.
    pub(crate) fn unconfirmed() -> Self {
        Self { lacks_response: true, ..Self::rolled_back() }
    }

    pub(crate) fn reusable(self, reusable: bool) -> Self {
        Self { reusable, ..self }
    }

    /// The end of a transaction that was to be committed, but was rolled back as `self` tells,
    /// because its commit was refused.
    pub(crate) fn in_place_of_commit(
        self,
        why: &'static str,
        error: impl Into<Option<sqlx::Error>>,
    ) -> Self {
        match self {
            // After a lost response, the error may belong to another statement.
            Self { lacks_response: true, .. } => Self::lost_response(AROUND_COMMIT, error),
            Self { outcome: Outcome::Unknown, .. } => Self { error: error.into(), ..self },
            Self { .. } => Self { why, error: error.into(), ..self },
        }
    }
}

pub(super) const AROUND_COMMIT: &str = "the connection failed during COMMIT";
/// sqlx counts no transaction on the connection.
pub(crate) const NO_TRANSACTION: &str = "a nested `begin()` was cancelled, or the connection was \
                                         replaced (`mem::swap` on `tx.connection()`)";
/// On MySQL, the transaction is gone, and its session shows no sign of a commit.
pub(crate) const MAYBE_DEADLOCK: &str = "the transaction had already ended, either rolled back by \
    a deadlock or committed by the job's own COMMIT, SET autocommit = 1, or TRUNCATE or other DDL \
    (which is rejected: use DELETE); later writes may have been committed without fencing";
pub(crate) const NESTED: &str = "a nested transaction or savepoint was still open";

/// The random ID of one transaction. The response to its COMMIT echoes it, and it is the key of its
/// receipt.
pub(crate) fn new_tx_id() -> String {
    format!("fence_{}", uuid::Uuid::new_v4().simple())
}

/// Begins and ends the transactions of jobs.
#[async_trait]
pub trait Transactions: Sql {
    /// Whether a rollback can always distinguish an early commit from a deadlock.
    fn detects_early_commits(&self) -> bool;

    /// Opens a fenced transaction, and returns its server session. `None`: this run does not hold
    /// the lease.
    async fn begin(
        &self,
        link: &mut Link<'_>,
        id: &Identity,
        tx_id: &str,
        opening: &Opening,
    ) -> sqlx::Result<Option<Values>>;
    /// Proves that the transaction is the one that `begin` has opened, and commits it. `lease` says
    /// what fence writes before COMMIT.
    async fn commit(
        &self,
        link: &mut Link<'_>,
        id: &Identity,
        tx_id: &str,
        lease: &LeaseAfter,
    ) -> End;
    /// Rolls back in whatever state the connection is. [`Outcome::Unknown`]: something had ended
    /// the transaction before, and may have committed it.
    async fn roll_back(&self, link: &mut Link<'_>, tx_id: &str) -> End;

    /// Opens a transaction that the server keeps read-only. Fails on a standby, and on a server
    /// that has not seen this run acquire its lease.
    async fn begin_read(&self, link: &mut Link<'_>, id: &Identity) -> sqlx::Result<Values>;
    /// Ends a read. [`Outcome::Unknown`]: it was no longer the transaction that was opened.
    async fn end_read(&self, link: &mut Link<'_>, tx_id: &str) -> End;
    /// Behind a transaction pooler, rejects further writes if the driver has ended the transaction.
    fn contain(&self, _link: &mut Link<'_>) {}
    /// Selects `is_executing` of the server session that `begin` or `begin_read` returned.
    fn find_session(&self, _tables: &Tables, _session: &Values) -> List {
        List::default()
    }
    /// Selects `idle_us` of that session, unless it is executing a statement.
    fn find_idle_session(&self, _session: &Values) -> List {
        List::default()
    }
}

/// Whether the server session of a transaction works on a statement. `None`: it is gone.
pub(crate) async fn is_executing(
    link: &mut Link<'_>,
    session: &Values,
) -> sqlx::Result<Option<bool>> {
    let find = link.dialect().find_session(link.tables, session);
    Ok(link.read_primary(find).await?.int("is_executing")?.map(|it| it != 0))
}

/// How long the server session of a transaction has been idle. `None`: it is busy, gone or hidden.
pub(crate) async fn idle_time(
    link: &mut Link<'_>,
    session: &Values,
) -> sqlx::Result<Option<Duration>> {
    let idle =
        link.read_primary(link.dialect().find_idle_session(session)).await?.int("idle_us")?;
    Ok(idle.and_then(|micros| micros.try_into().ok()).map(Duration::from_micros))
}
