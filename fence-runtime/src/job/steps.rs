//! Parts of a job that a later attempt does not repeat.

use std::{
    pin::pin,
    sync::{Arc, atomic::Ordering::SeqCst},
    time::Duration,
};

use futures_util::future::select;
use serde::{Serialize, de::DeserializeOwned};
use tokio::time::timeout;

use super::{
    context::FenceCtx,
    intent::Intent,
    records::Call,
    stored_value::{decode, encode},
};
use crate::{
    backend::{Backend, LeaseAfter, steps::Record},
    error::{Error, ErrorKind},
    text::quoted,
    tx::fenced::{FencedTx, TxOptions},
};

const LONGEST_BATCH_DELAY: Duration = Duration::from_hours(1);

impl<DB: Backend, L> FenceCtx<DB, L> {
    /// Runs `body` in a fenced transaction that commits **exactly once** for this unit of work. The
    /// commit records its result under `name`. A later attempt gets that result, and does not run
    /// `body`. See [Steps](crate::manual::steps), which also has the limits.
    ///
    /// # Errors
    /// * As for [`transaction`](Self::transaction). After an error you may call the step again.
    /// * [`ErrorKind::ShuttingDown`] once a shutdown has begun, or [`ErrorKind::Paused`] after a
    ///   pause. The run can then not succeed.
    /// * [`ErrorKind::Config`] if the job has no work key, the name is invalid or was used in this
    ///   run, or the result cannot be stored or read.
    /// * [`ErrorKind::Schema`] without migration 8.
    ///
    /// # Cancel safety
    /// As for [`transaction`](Self::transaction).
    pub fn step<T: Serialize + DeserializeOwned, E: From<Error>>(
        &self,
        name: impl AsRef<str>,
        body: impl AsyncFnOnce(&mut FencedTx<'_, DB, L>) -> Result<T, E>,
    ) -> impl Future<Output = Result<T, E>> {
        let (name, intent) = (Arc::from(name.as_ref()), self.intends_a_step());
        async move {
            let call = self.call(&name).await?;
            if let Some(record) = &call.stored {
                let value = self.result(record)?;
                intent.settle();
                return Ok(call.succeed(value));
            }
            self.stop_if_told(&name)?;
            let mut open = self.open(intent, TxOptions::new()).await?;
            let done = body(&mut open.tx).await;
            let (tx, value) = open.unless_failed(done).await?;
            let (record, value) = match record(&call, value, None) {
                Ok(recorded) => recorded,
                Err(why) => return Err(self.abandon(tx, &name, &why).await.into()),
            };
            self.commit(tx, record).await?;
            Ok(call.succeed(value))
        }
    }

    /// Runs `body` in one fenced transaction after another, until it returns `None`. It gets a
    /// cursor, at first `start`, and returns the next one. Each batch commits **exactly once**,
    /// together with its cursor, and a later attempt continues from there. Returns the last cursor.
    ///
    /// `body` is cloned for each batch, so it cannot borrow mutably. Keep running totals in the
    /// cursor, which survives a crash. The status shows the cursor, so keep secrets out of it.
    ///
    /// # Errors
    /// As for [`step`](Self::step). Earlier batches stay committed.
    ///
    /// # Cancel safety
    /// As for [`transaction`](Self::transaction).
    pub fn batches<C: Serialize + DeserializeOwned, E: From<Error>>(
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
    /// slot. A shutdown or a pause ends the wait at once.
    ///
    /// # Errors
    /// As for [`batches`](Self::batches). [`ErrorKind::Config`] for a delay above an hour: use
    /// [`postpone`](Self::postpone) for that.
    ///
    /// # Cancel safety
    /// As for [`transaction`](Self::transaction).
    pub fn batches_with_delay<C: Serialize + DeserializeOwned, E: From<Error>>(
        &self,
        name: impl AsRef<str>,
        start: C,
        delay: Duration,
        body: impl AsyncFnOnce(&mut FencedTx<'_, DB, L>, C) -> Result<Option<C>, E> + Clone,
    ) -> impl Future<Output = Result<C, E>> {
        let (name, mut intent) = (Arc::<str>::from(name.as_ref()), self.intends_a_step());
        async move {
            if delay > LONGEST_BATCH_DELAY {
                let why = format!("has a delay of {delay:?}, above an hour: use `ctx.postpone`");
                return Err(self.misuse(&name, &why).into());
            }
            let (mut call, misuse) =
                (self.call(&name).await?, |why: String| self.misuse(&name, &why));
            let (mut json, mut count, mut is_finished) = match call.stored.take() {
                Some(Record { value, batches: Some(count), is_finished, .. }) => {
                    (value, count, is_finished)
                }
                Some(_) => {
                    return Err(misuse(format!("was recorded without batches. {RENAME}")).into());
                }
                None => (encode(start).map_err(misuse)?.0, 0, false),
            };
            while !is_finished {
                let cursor = decode(&json).map_err(misuse)?;
                self.stop_if_told(&name)?;
                let mut open = self.open(intent, TxOptions::new()).await?;
                let done = body.clone()(&mut open.tx, cursor).await;
                let (tx, next) = open.unless_failed(done).await?;
                (count, is_finished) = (count.saturating_add(1), next.is_none());
                let record = match next {
                    Some(next) => record(&call, next, Some(count)).map(|it| it.0),
                    None => call.record(json, Some(count), true),
                };
                let record = match record {
                    Ok(record) => record,
                    Err(why) => return Err(self.abandon(tx, &name, &why).await.into()),
                };
                json = record.value.clone();
                self.commit(tx, record).await?;
                intent = self.intends_a_step();
                if !is_finished && !delay.is_zero() {
                    self.wait_between_batches(delay).await;
                }
            }
            let cursor = decode(&json).map_err(misuse)?;
            intent.settle();
            Ok(call.succeed(cursor))
        }
    }

    /// Calls another system **at least once** for this unit of work, always with the same key: that
    /// of [`work_idempotency_key`](Self::work_idempotency_key). The other system must use the key
    /// to detect a repeat.
    ///
    /// `body` runs outside any transaction, after a [`check`](Self::check) of the lease. A fenced
    /// write then records its result, which a later attempt gets without running `body`.
    ///
    /// # Errors
    /// As for [`step`](Self::step). After any error, the effect may have happened.
    ///
    /// # Cancel safety
    /// The effect may have happened without being recorded.
    pub fn effect<T: Serialize + DeserializeOwned, E: From<Error>>(
        &self,
        name: impl AsRef<str>,
        body: impl AsyncFnOnce(&str) -> Result<T, E>,
    ) -> impl Future<Output = Result<T, E>> {
        let (name, intent) = (Arc::from(name.as_ref()), self.intends_a_step());
        async move {
            let call = self.call(&name).await?;
            if let Some(record) = &call.stored {
                let value = self.result(record)?;
                intent.settle();
                return Ok(call.succeed(value));
            }
            let key = self.work_idempotency_key(&name)?;
            self.stop_if_told(&name)?;
            self.check().await?;
            #[cfg(feature = "testing")]
            let number = self.shared.injectors.before_effect(self.term()).await;
            let value = match body(&key).await {
                Ok(value) => value,
                Err(error) => {
                    intent.settle();
                    return Err(error);
                }
            };
            #[cfg(feature = "testing")]
            self.shared.injectors.after_effect(self.term(), number).await;
            let (record, value) =
                record(&call, value, None).map_err(|why| self.misuse(&name, &why))?;
            let (tx, ()) = self
                .open(intent, TxOptions::new())
                .await?
                .unless_failed(Ok::<_, Error>(()))
                .await?;
            self.commit(tx, record).await?;
            Ok(call.succeed(value))
        }
    }

    async fn wait_between_batches(&self, delay: Duration) {
        #[cfg(feature = "testing")]
        if self.shared.injectors.of(self.term()).is_some() {
            return;
        }
        // The next batch reports why the wait has ended early.
        let _ = timeout(delay, select(pin!(self.stopping()), pin!(self.lost()))).await;
    }

    fn intends_a_step(&self) -> Intent<'_> {
        Intent::new(
            self.term(),
            "it is a step that was never awaited, was dropped, or failed to start",
        )
    }

    fn result<T: DeserializeOwned>(&self, record: &Record) -> Result<T, Error> {
        let result = match record.batches {
            Some(_) => Err(format!("was recorded by `batches`. {RENAME}")),
            None => decode(&record.value),
        };
        result.map_err(|why| self.misuse(&record.step, &why))
    }

    fn stop_if_told(&self, name: &str) -> Result<(), Error> {
        if !self.is_stopping() {
            return Ok(());
        }
        self.term().cut_short();
        let (kind, cause) = match self.term().is_paused() {
            true => (ErrorKind::Paused, "a pause"),
            false => (ErrorKind::ShuttingDown, "a shutdown"),
        };
        let name = quoted(name, 190);
        let message = format!("stopped at step {name} by {cause}; the next run continues there");
        Err(self.term().id.error(kind, message))
    }

    async fn commit(&self, tx: FencedTx<'_, DB, L>, record: Record) -> Result<(), Error> {
        let term = self.term();
        let new_backoff =
            term.info.backoff_after_progress.filter(|_| !term.has_progressed.load(SeqCst));
        let record = Record { new_backoff, ..record };
        tx.commit_and(LeaseAfter::Held(term.settings.ttl, Some(record))).await?;
        term.has_progressed.store(true, SeqCst);
        Ok(())
    }

    /// Rolls back a step that cannot be recorded.
    async fn abandon(&self, tx: FencedTx<'_, DB, L>, name: &str, why: &str) -> Error {
        let _abandoned = Intent::new(self.term(), "its step could not be recorded");
        tx.rollback().await;
        self.misuse(name, why)
    }
}

const RENAME: &str = "Deploy the former code, or give the step a new name to run it as a new one";

/// The record of a result, or of the cursor after this many batches; and the value as stored.
fn record<T: Serialize + DeserializeOwned>(
    call: &Call<'_>,
    value: T,
    batches: Option<i64>,
) -> Result<(Record, T), String> {
    let (json, value) = encode(value)?;
    Ok((call.record(json, batches, batches.is_none())?, value))
}
