//! Skips, runs and continues steps. The caller supplies the transaction, which can be fence's own
//! or another driver's.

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
    records::Recorder,
    stored_value::{decode, encode},
};
use crate::{
    backend::{Backend, LeaseAfter, steps::Record},
    compiled,
    error::{Error, ErrorKind},
    text::quoted,
};

const LONGEST_BATCH_DELAY: Duration = Duration::from_hours(1);
const RENAME: &str = "Deploy the former code, or give the step a new name to run it as a new one";

/// How far the batches of a step have come.
pub(super) struct Position {
    /// As JSON.
    cursor: Arc<str>,
    batches: i64,
    is_finished: bool,
}

/// One batch that has not committed yet.
pub(super) struct Batch<'c> {
    recorder: Recorder<'c>,
    start: Position,
    /// See [`Record::replaces`].
    replaces: Option<String>,
}

impl Batch<'_> {
    /// Takes the cursor that the job's closure has returned.
    pub(super) fn record<C: Serialize + DeserializeOwned>(
        self,
        next: Option<C>,
    ) -> Result<(Position, LeaseAfter), Error> {
        let batches = self.start.batches.saturating_add(1);
        let is_finished = next.is_none();
        let cursor = match next {
            Some(next) => encode(next).map_err(|why| self.recorder.unstorable(&why))?.0,
            None => self.start.cursor,
        };
        let lease =
            self.recorder.record(cursor.clone(), Some(batches), is_finished, self.replaces)?;
        Ok((Position { cursor, batches, is_finished }, lease))
    }
}

impl<DB: Backend, L> FenceCtx<DB, L> {
    /// Returns the step's stored result, or calls `transact` to commit one.
    pub(super) fn run_step<'c, T, E, F>(
        &'c self,
        name: Arc<str>,
        transact: impl FnOnce(Intent<'c>, Recorder<'c>) -> F,
    ) -> impl Future<Output = Result<T, E>>
    where
        T: DeserializeOwned,
        E: From<Error>,
        F: Future<Output = Result<T, E>>,
    {
        let intent = self.intends_a_step();
        async move {
            let call = self.call(&name).await?;
            if let Some(record) = &call.stored {
                let value = self.result(record)?;
                intent.settle();
                return Ok(call.succeed(value));
            }
            self.stop_if_told(&name)?;
            let value = transact(intent, call.recorder.clone()).await?;
            self.term().has_progressed.store(true, SeqCst);
            Ok(call.succeed(value))
        }
    }

    /// Calls `transact` for each batch that has not committed, and returns the last cursor.
    pub(super) fn run_batches<'c, C, E, F>(
        &'c self,
        name: Arc<str>,
        start: C,
        delay: Duration,
        mut transact: impl FnMut(Intent<'c>, Batch<'c>, C) -> F,
    ) -> impl Future<Output = Result<C, E>>
    where
        C: Serialize + DeserializeOwned,
        E: From<Error>,
        F: Future<Output = Result<Position, E>>,
    {
        let mut intent = self.intends_a_step();
        async move {
            let misuse = |why: String| self.misuse(&name, &why);
            if delay > LONGEST_BATCH_DELAY {
                let why = format!("has a delay of {delay:?}, above an hour: use `ctx.postpone`");
                return Err(misuse(why).into());
            }
            let mut call = self.call(&name).await?;
            let mut position = match call.stored.take() {
                Some(Record { value, batches: Some(batches), is_finished, .. }) => {
                    Position { cursor: value, batches, is_finished }
                }
                Some(_) => {
                    return Err(misuse(format!("was recorded without batches. {RENAME}")).into());
                }
                None => {
                    let (cursor, _) =
                        encode(start).map_err(|why| call.recorder.unstorable(&why))?;
                    Position { cursor, batches: 0, is_finished: false }
                }
            };
            while !position.is_finished {
                let cursor = decode(&position.cursor).map_err(misuse)?;
                self.stop_if_told(&name)?;
                let replaces = compiled::locate_step(&self.shared, self.term(), &name).await?;
                let batch = Batch { recorder: call.recorder.clone(), start: position, replaces };
                position = transact(intent, batch, cursor).await?;
                self.term().has_progressed.store(true, SeqCst);
                intent = self.intends_a_step();
                if !position.is_finished && !delay.is_zero() {
                    self.wait_between_batches(delay).await;
                }
            }
            let cursor = decode(&position.cursor).map_err(misuse)?;
            intent.settle();
            Ok(call.succeed(cursor))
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

    pub(super) fn intends_a_step(&self) -> Intent<'_> {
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
}
