//! The context's transactions and steps, on another driver's pool.

use std::fmt;
#[cfg(feature = "steps")]
use std::{sync::Arc, time::Duration};

#[cfg(feature = "steps")]
use serde::{Serialize, de::DeserializeOwned};
use sqlx::Postgres;

use super::{context::FenceCtx, transact::NOT_RECORDED};
use crate::{
    base::{
        error::{Error, FromFenceError},
        model::lease::Untyped,
    },
    db::LeaseAfter,
    lease::{
        driver::Driver,
        sealed::Fenced,
        state::ticket::Ticket,
        tx::{
            fenced::TxOptions,
            on_driver::{
                DriverRead, DriverTx,
                early_commit::InspectOnDrop,
                lifecycle::{Commit, Lifecycle},
                read::read,
            },
        },
    },
};

/// # Other drivers
impl<L> FenceCtx<Postgres, L> {
    /// Runs the next read, transaction or step on a connection of `db`. Needs the feature
    /// `postgres`, which [each driver's feature](Fenced) enables.
    ///
    /// [`DriverCtx`] has the calls, and [Other drivers](crate::manual::other_drivers) has examples.
    pub fn on<'c, D: Driver>(&'c self, db: &'c Fenced<D>) -> DriverCtx<'c, D, L> {
        DriverCtx { ctx: self, pool: db }
    }
}

#[doc = page!("api/DriverCtx")]
#[must_use = "call a method such as `transaction` or `complete`"]
pub struct DriverCtx<'c, D, L = Untyped> {
    ctx: &'c FenceCtx<Postgres, L>,
    pool: &'c Fenced<D>,
}

impl<D: Driver, L> DriverCtx<'_, D, L> {
    /// Runs `body` in a read-only transaction, whose queries all see one snapshot.
    pub fn read<T, E: FromFenceError>(
        self,
        body: impl AsyncFnOnce(&mut DriverRead<'_, D>) -> Result<T, E>,
    ) -> impl Future<Output = Result<T, E>> {
        read(&self.ctx.shared, self.ctx.run(), self.pool, body)
    }

    /// Runs `body` in a fenced transaction, as [`FenceCtx::transaction`] does.
    pub fn transaction<T, E: FromFenceError>(
        self,
        body: impl AsyncFnOnce(&mut DriverTx<'_, D, L>) -> Result<T, E>,
    ) -> impl Future<Output = Result<T, E>> {
        self.transaction_with(TxOptions::new(), body)
    }

    /// Like [`transaction`](Self::transaction), with another isolation level or other timeouts.
    pub fn transaction_with<T, E: FromFenceError>(
        self,
        options: TxOptions,
        body: impl AsyncFnOnce(&mut DriverTx<'_, D, L>) -> Result<T, E>,
    ) -> impl Future<Output = Result<T, E>> {
        let lease = LeaseAfter::Held(self.ctx.run().lease.settings.ttl, None);
        self.transact(self.ctx.write_ticket(), options, body, |value| Ok((value, lease)))
    }

    /// Runs the job's last transaction, as [`FenceCtx::complete`] does. Its commit also records the
    /// work as done, and releases the lease.
    pub fn complete<T, E: FromFenceError>(
        self,
        body: impl AsyncFnOnce(&mut DriverTx<'_, D, L>) -> Result<T, E>,
    ) -> impl Future<Output = Result<T, E>> {
        self.complete_with(TxOptions::new(), body)
    }

    /// Like [`complete`](Self::complete), with another isolation level or other timeouts.
    pub fn complete_with<T, E: FromFenceError>(
        self,
        options: TxOptions,
        body: impl AsyncFnOnce(&mut DriverTx<'_, D, L>) -> Result<T, E>,
    ) -> impl Future<Output = Result<T, E>> {
        let ticket = self.ctx.completion_ticket();
        self.transact(ticket, options, body, |value| Ok((value, LeaseAfter::Released)))
    }

    /// Commits `body` exactly once for this unit of work, as [`FenceCtx::step`] does. Needs the
    /// feature `steps`.
    #[cfg(feature = "steps")]
    pub fn step<T: Serialize + DeserializeOwned, E: FromFenceError>(
        self,
        name: impl AsRef<str>,
        body: impl AsyncFnOnce(&mut DriverTx<'_, D, L>) -> Result<T, E>,
    ) -> impl Future<Output = Result<T, E>> {
        self.ctx.run_step(Arc::from(name.as_ref()), move |ticket, recorder| {
            self.transact(ticket, TxOptions::new(), body, move |value| recorder.result(value))
        })
    }

    /// Commits each batch exactly once with its cursor, as [`FenceCtx::batches`] does. Needs the
    /// feature `steps`.
    #[cfg(feature = "steps")]
    pub fn batches<C: Serialize + DeserializeOwned, E: FromFenceError>(
        self,
        name: impl AsRef<str>,
        start: C,
        body: impl AsyncFnOnce(&mut DriverTx<'_, D, L>, C) -> Result<Option<C>, E> + Clone,
    ) -> impl Future<Output = Result<C, E>> {
        self.batches_with_delay(name, start, Duration::ZERO, body)
    }

    /// Also waits between two batches, as [`FenceCtx::batches_with_delay`] does. Needs the feature
    /// `steps`.
    #[cfg(feature = "steps")]
    pub fn batches_with_delay<C: Serialize + DeserializeOwned, E: FromFenceError>(
        self,
        name: impl AsRef<str>,
        start: C,
        delay: Duration,
        body: impl AsyncFnOnce(&mut DriverTx<'_, D, L>, C) -> Result<Option<C>, E> + Clone,
    ) -> impl Future<Output = Result<C, E>> {
        self.ctx.run_batches(
            Arc::from(name.as_ref()),
            start,
            delay,
            move |ticket, batch, cursor| {
                let body = body.clone();
                self.transact(
                    ticket,
                    TxOptions::new(),
                    async move |tx| body(tx, cursor).await,
                    move |next| batch.record(next),
                )
            },
        )
    }

    /// As [`FenceCtx::transact`].
    async fn transact<T, U, E: From<Error>>(
        self,
        ticket: Ticket,
        options: TxOptions,
        body: impl AsyncFnOnce(&mut DriverTx<'_, D, L>) -> Result<T, E>,
        closing: impl FnOnce(T) -> Result<(U, LeaseAfter), Error>,
    ) -> Result<U, E> {
        let Self { ctx, pool } = self;
        let mut lifecycle = Lifecycle::start(&ctx.shared, ticket, options).await?;
        let mut lent;
        let open = loop {
            lent = lifecycle.lend(pool).await?;
            let failure = match lifecycle.begin(&mut lent).await {
                Ok(open) => break open,
                Err(failure) => failure,
            };
            drop(lent);
            lifecycle.allow_retry(failure).await?;
        };
        lifecycle.hand_over()?;

        let mut tx = DriverTx::new(open, &ctx.run().id, ctx.lease());
        let inspection = InspectOnDrop::new(&lifecycle.channel);
        let done = lifecycle.channel.watch(body(&mut tx)).await;
        inspection.cancel();
        let (error, reason) = match done.map(closing) {
            Ok(Ok((value, lease))) => {
                let commit = Commit::send(lifecycle, tx, lease).await;
                lent.give_back(&commit.end);
                commit.outcome().await?;
                return Ok(value);
            }
            Ok(Err(error)) => (error.into(), Some(NOT_RECORDED)),
            Err(error) => (error, None),
        };
        let end = lifecycle.roll_back(tx, reason).await;
        lent.give_back(&end);
        lifecycle.finish().await;
        Err(error)
    }
}

impl<D, L> Clone for DriverCtx<'_, D, L> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<D, L> Copy for DriverCtx<'_, D, L> {}

impl<D, L> fmt::Debug for DriverCtx<'_, D, L> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("DriverCtx").field(self.ctx).finish()
    }
}
