//! The user's handle on a fenced transaction: the only place from which a job writes.

use std::{marker::PhantomData, sync::Arc, time::Duration};

use sqlx::{Connection, Execute, Executor, Transaction};

use crate::{
    base::{
        error::{Error, FromFenceError},
        limits::idle_limit,
        model::lease::{FenceToken, LeaseName, OwnerToken, Untyped},
    },
    db::{Backend, Isolation, LeaseAfter, Opening},
    lease::{
        state::{shared::FenceState, ticket::Ticket},
        tx::{
            lifecycle::FencedTransaction,
            returning::{Returning, ReturningQuery},
            terminal_write::Terminal,
        },
    },
};

#[doc = page!("api/TxOptions")]
#[derive(Clone, Copy, Debug, Default)]
pub struct TxOptions {
    isolation: Option<Isolation>,
    idle_limit: Option<Duration>,
    lock_limit: Option<Duration>,
    statement_limit: Option<Duration>,
    is_local: bool,
}

impl TxOptions {
    /// The defaults: the [fence's isolation level](crate::FenceBuilder::isolation), an idle timeout
    /// equal to the lease's TTL (at least 5 s), and the session's other timeouts.
    #[must_use]
    pub const fn new() -> Self {
        Self {
            isolation: None,
            idle_limit: None,
            lock_limit: None,
            statement_limit: None,
            is_local: false,
        }
    }

    /// Sets the isolation level, in place of the fence's. SQLite is always serializable.
    #[must_use]
    pub const fn isolation(mut self, isolation: Isolation) -> Self {
        self.isolation = Some(isolation);
        self
    }

    /// Sets the [idle timeout](TxOptions#all-settings): the longest time between two statements.
    #[must_use]
    pub const fn idle_limit(mut self, limit: Duration) -> Self {
        self.idle_limit = Some(limit);
        self
    }

    /// Sets the [lock wait timeout](TxOptions#all-settings). On SQLite, statements inside a
    /// transaction never wait.
    #[must_use]
    pub const fn lock_limit(mut self, limit: Duration) -> Self {
        self.lock_limit = Some(limit);
        self
    }

    /// Sets the [statement timeout](TxOptions#all-settings).
    #[must_use]
    pub const fn statement_limit(mut self, limit: Duration) -> Self {
        self.statement_limit = Some(limit);
        self
    }

    /// See [`Opening::is_local`].
    #[cfg(feature = "steps")]
    pub(crate) const fn local(mut self) -> Self {
        self.is_local = true;
        self
    }

    pub(super) fn opening(
        self,
        ttl: Duration,
        default: Option<Isolation>,
        receipt: bool,
    ) -> Opening {
        Opening {
            isolation: self.isolation.or(default).unwrap_or_default(),
            is_isolation_chosen: self.isolation.or(default).is_some(),
            inherits_isolation: self.isolation.is_none(),
            idle_limit: self.idle_limit.unwrap_or_else(|| idle_limit(ttl)),
            lock_limit: self.lock_limit,
            statement_limit: self.statement_limit,
            ttl,
            receipt,
            is_local: self.is_local,
        }
    }
}

#[doc = page!("api/FencedTx")]
#[must_use = "a fenced transaction that is dropped writes nothing: `commit` it"]
pub struct FencedTx<'c, DB: Backend, L = Untyped> {
    pub(crate) inner: FencedTransaction,
    lease: &'c L,
    /// Invariant, so that a subtype of a lease type counts as another lease.
    invariant: PhantomData<fn(L) -> L>,
    database: PhantomData<fn() -> DB>,
}

impl<'c, DB: Backend, L> FencedTx<'c, DB, L> {
    pub(crate) async fn begin(
        shared: &Arc<FenceState>,
        ticket: Ticket,
        lease: &'c L,
        options: TxOptions,
    ) -> Result<Self, Error> {
        let ttl = ticket.run().lease.settings.ttl;
        let opening = options.opening(ttl, shared.isolation, shared.receipts);
        let inner = FencedTransaction::begin(shared, ticket, opening).await?;
        Ok(Self { inner, lease, invariant: PhantomData, database: PhantomData })
    }

    /// The typed lease. If its name is a template, its fields hold the values, such as the tenant.
    #[must_use]
    pub fn lease(&self) -> &'c L {
        self.lease
    }

    /// The fencing token of this run. This transaction is fenced whether or not you use it.
    ///
    /// Storing it in your rows and comparing it in each write is a fallback for
    /// [unfenced writes](crate::manual::guarantee#unfenced-writes).
    #[must_use]
    pub fn fence_token(&self) -> FenceToken {
        self.inner.run().id.token
    }

    /// The owner token of this run.
    #[must_use]
    pub fn owner_token(&self) -> OwnerToken {
        self.inner.run().id.owner
    }

    /// The name of the lease that fences this transaction.
    #[must_use]
    pub fn lease_name(&self) -> &LeaseName {
        &self.inner.run().id.name
    }

    /// An sqlx executor that runs queries in this transaction.
    ///
    /// Use [`terminal`](Self::terminal) for a write that must change a row.
    ///
    /// On MySQL and MariaDB it refuses COMMIT,
    /// [TRUNCATE and DDL](crate::manual::transactions#statements-that-cannot-be-fenced), after
    /// which the transaction can only be rolled back.
    pub fn executor(&mut self) -> impl Executor<'_, Database = DB> {
        self.inner.used().executor::<DB>()
    }

    /// The underlying connection, for functions that require a type such as `&mut PgConnection`.
    ///
    /// Such a function must not
    /// [end the transaction](crate::manual::transactions#ending-the-transaction-with-sql), as a raw
    /// COMMIT or ROLLBACK or a cancelled nested `begin()` does.
    ///
    /// A nested transaction is a savepoint, as usual in sqlx. Dropping it undoes its own writes,
    /// and the rest can still commit. Prefer [`with_transaction`](Self::with_transaction).
    ///
    /// If the server session ends while the job has this connection, the run loses its lease: fence
    /// cannot interrupt a statement on it.
    pub fn connection(&mut self) -> &mut DB::Connection {
        self.inner.used().lend().typed::<DB::FenceAdapter>()
    }

    /// Lends `part` a [`sqlx::Transaction`], for functions that require one. It is a savepoint of
    /// this transaction. Its writes are kept if `part` returns `Ok`, and undone otherwise.
    ///
    /// ```no_run
    /// # use fence_runtime::{Error, FenceCtx};
    /// # use sqlx::{PgTransaction, Postgres};
    /// # async fn add(_: &mut PgTransaction<'_>, _: i64) -> sqlx::Result<()> { Ok(()) }
    /// # async fn example(ctx: &FenceCtx<Postgres>) -> sqlx::Result<()> {
    /// ctx.complete(async |tx| tx.with_transaction(async |inner| add(inner, 7).await).await).await
    /// # }
    /// ```
    ///
    /// # Errors
    /// The error of `part`. [`ErrorKind::Database`](crate::ErrorKind::Database) if the database
    /// rejects the savepoint.
    ///
    /// # Cancel safety
    /// After a cancellation, the whole transaction can only be rolled back.
    pub async fn with_transaction<T, E: FromFenceError>(
        &mut self,
        part: impl AsyncFnOnce(&mut Transaction<'_, DB>) -> Result<T, E>,
    ) -> Result<T, E> {
        let before = self.inner.poison.replace("a nested transaction failed or was cancelled");
        let mut nested = self.connection().begin().await.map_err(Error::from)?;
        let result = part(&mut nested).await;
        if result.is_ok() {
            nested.commit().await.map_err(Error::from)?;
        } else if nested.rollback().await.is_err() {
            return result;
        }
        self.inner.poison = before;
        result
    }

    #[doc = page!("api/FencedTx.terminal")]
    pub fn terminal<'q>(&mut self, query: impl Execute<'q, DB>) -> Terminal<'_, DB> {
        Terminal::new(&mut self.inner, query)
    }

    #[doc = page!("api/FencedTx.terminal_returning")]
    pub fn terminal_returning<Q: ReturningQuery<DB>>(&mut self, query: Q) -> Returning<'_, DB, Q> {
        Returning::new(&mut self.inner, query)
    }

    /// Runs `part` in a savepoint. If it fails, only its own writes are undone. The exception is an
    /// error that ends the whole transaction, such as a deadlock on MySQL: the commit then fails.
    ///
    /// # Errors
    /// The error of `part`; a [`Written`](crate::Written) from inside it is then void.
    /// [`ErrorKind::Database`](crate::ErrorKind::Database) if the database rejects the savepoint.
    ///
    /// # Cancel safety
    /// After a cancellation, the whole transaction can only be rolled back.
    pub async fn savepoint<T, E: FromFenceError>(
        &mut self,
        // Not `&mut Self`: the compiler does not take a closure for one lifetime only for `Send`.
        part: impl AsyncFnOnce(&mut FencedTx<'_, DB, L>) -> Result<T, E>,
    ) -> Result<T, E> {
        const HALF_WAY: &str = "a savepoint failed or was cancelled";
        let before = self.inner.poison.replace(HALF_WAY);
        self.inner.savepoints += 1;
        let depth = self.inner.savepoints;
        self.inner.execute(format!("SAVEPOINT fence_part_{depth}")).await?;
        let result = part(self).await;
        // A savepoint inside this one that was left half-way is still counted.
        let is_sound = self.inner.savepoints == depth && self.inner.poison == Some(HALF_WAY);
        if result.is_err() {
            let undo = format!("ROLLBACK TO SAVEPOINT fence_part_{depth}");
            if self.inner.execute(undo).await.is_err() {
                // The error of `part` has ended the whole transaction, which stays poisoned.
                return result;
            }
        }
        self.inner.execute(format!("RELEASE SAVEPOINT fence_part_{depth}")).await?;
        self.inner.savepoints = depth - 1;
        if is_sound || result.is_err() {
            self.inner.poison = before;
        }
        result
    }

    /// Verifies that this is still the transaction that locked the lease, and commits it.
    ///
    /// # Errors
    /// * [`ErrorKind::RolledBack`](crate::ErrorKind::RolledBack): nothing was written.
    /// * [`ErrorKind::Unknown`](crate::ErrorKind::Unknown): the connection or replication failed
    ///   during COMMIT, or the transaction had ended earlier and may be partly committed.
    ///
    /// # Cancel safety
    /// Dropping the future before its first poll rolls back. After that, the commit continues in
    /// the background, and [`Fence::run`](crate::Fence::run) waits for its outcome.
    pub async fn commit(self) -> Result<(), Error> {
        let ttl = self.inner.run().lease.settings.ttl;
        self.commit_and(LeaseAfter::Held(ttl, None)).await
    }

    pub(crate) async fn commit_and(self, lease: LeaseAfter) -> Result<(), Error> {
        self.inner.commit(lease).await
    }

    /// Rolls back. If fence detects that the job's own COMMIT has committed part of the
    /// transaction, [`Fence::run`](crate::Fence::run) reports an unknown outcome.
    ///
    /// # Cancel safety
    /// Once polled, the rollback continues in the background.
    pub async fn rollback(self) {
        self.inner.roll_back().await;
    }
}

impl<DB: Backend, L> std::fmt::Debug for FencedTx<'_, DB, L> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("FencedTx")
            .field("lease", self.lease_name())
            .field("fence_token", &self.fence_token())
            .finish_non_exhaustive()
    }
}
