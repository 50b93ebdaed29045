//! Parts of a job that a later attempt does not repeat.

use std::{sync::Arc, time::Duration};

use serde::{Serialize, de::DeserializeOwned};

use super::context::FenceCtx;
#[cfg(doc)]
use crate::base::error::ErrorKind;
use crate::{
    base::error::FromFenceError,
    db::Backend,
    lease::tx::fenced::{FencedTx, TxOptions},
};

/// # Steps
impl<DB: Backend, L> FenceCtx<DB, L> {
    #[doc = page!("api/FenceCtx.step")]
    pub fn step<T: Serialize + DeserializeOwned, E: FromFenceError>(
        &self,
        name: impl AsRef<str>,
        body: impl AsyncFnOnce(&mut FencedTx<'_, DB, L>) -> Result<T, E>,
    ) -> impl Future<Output = Result<T, E>> {
        self.run_step(Arc::from(name.as_ref()), move |ticket, recorder| {
            self.transact(ticket, TxOptions::new(), body, move |value| recorder.result(value))
        })
    }

    #[doc = page!("api/FenceCtx.batches")]
    pub fn batches<C: Serialize + DeserializeOwned, E: FromFenceError>(
        &self,
        name: impl AsRef<str>,
        start: C,
        // Not `AsyncFnMut`, whose future the compiler cannot prove to be `Send`.
        body: impl AsyncFnOnce(&mut FencedTx<'_, DB, L>, C) -> Result<Option<C>, E> + Clone,
    ) -> impl Future<Output = Result<C, E>> {
        self.batches_with_delay(name, start, Duration::ZERO, body)
    }

    #[doc = page!("api/FenceCtx.batches_with_delay")]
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
