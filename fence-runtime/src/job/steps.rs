//! Parts of a job that a later attempt does not repeat.

use std::{sync::Arc, time::Duration};

use serde::{Serialize, de::DeserializeOwned};

use super::context::FenceCtx;
#[cfg(doc)]
use crate::error::ErrorKind;
use crate::{
    backend::Backend,
    error::FromFenceError,
    tx::fenced::{FencedTx, TxOptions},
};

/// # Steps
impl<DB: Backend, L> FenceCtx<DB, L> {
    #[doc = include_str!("step.md")]
    pub fn step<T: Serialize + DeserializeOwned, E: FromFenceError>(
        &self,
        name: impl AsRef<str>,
        body: impl AsyncFnOnce(&mut FencedTx<'_, DB, L>) -> Result<T, E>,
    ) -> impl Future<Output = Result<T, E>> {
        self.run_step(Arc::from(name.as_ref()), move |ticket, recorder| {
            self.transact(ticket, TxOptions::new(), body, move |value| recorder.result(value))
        })
    }

    /// Runs `body` in one fenced transaction after another, until it returns `None`. It gets a
    /// cursor, at first `start`, and returns the next one. Each batch commits **exactly once**,
    /// together with its cursor, and a later attempt continues from there. Returns the last cursor.
    /// Needs the feature `steps`.
    ///
    /// `body` is cloned for each batch, so it cannot borrow mutably. Keep running totals in the
    /// cursor, which survives a crash. The status shows the cursor, so keep secrets out of it.
    ///
    /// To page through a table, SELECT each page with `ORDER BY`, and return its last key. See
    /// [Backfill a table](crate::manual::steps#backfill-a-table).
    ///
    /// # Errors
    /// As for [`step`](Self::step). Earlier batches stay committed.
    ///
    /// # Cancel safety
    /// As for [`transaction`](Self::transaction).
    pub fn batches<C: Serialize + DeserializeOwned, E: FromFenceError>(
        &self,
        name: impl AsRef<str>,
        start: C,
        // Not `AsyncFnMut`, whose future the compiler cannot prove to be `Send`.
        body: impl AsyncFnOnce(&mut FencedTx<'_, DB, L>, C) -> Result<Option<C>, E> + Clone,
    ) -> impl Future<Output = Result<C, E>> {
        self.batches_with_delay(name, start, Duration::ZERO, body)
    }

    /// As [`batches`](Self::batches), and waits for `delay` between two batches, for example to let
    /// replicas catch up. No transaction is open meanwhile, but the job keeps its lease and its
    /// slot. A shutdown or a pause ends the wait at once. Needs the feature `steps`.
    ///
    /// # Errors
    /// As for [`batches`](Self::batches). [`ErrorKind::Config`] for a delay above an hour: use
    /// [`postpone`](Self::postpone) for that.
    ///
    /// # Cancel safety
    /// As for [`transaction`](Self::transaction).
    pub fn batches_with_delay<C: Serialize + DeserializeOwned, E: FromFenceError>(
        &self,
        name: impl AsRef<str>,
        start: C,
        delay: Duration,
        body: impl AsyncFnOnce(&mut FencedTx<'_, DB, L>, C) -> Result<Option<C>, E> + Clone,
    ) -> impl Future<Output = Result<C, E>> {
        self.run_batches(Arc::from(name.as_ref()), start, delay, move |ticket, batch, cursor| {
            let body = body.clone();
            self.transact(
                ticket,
                TxOptions::new(),
                async move |tx| body(tx, cursor).await,
                move |next| batch.record(next),
            )
        })
    }
}
