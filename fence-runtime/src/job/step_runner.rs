//! Skips, runs and continues steps. The caller supplies the transaction, which can be fence's own
//! or another driver's.

use std::{pin::pin, sync::Arc, time::Duration};

use futures_util::future::select;
use serde::{Serialize, de::DeserializeOwned};
use tokio::time::timeout;

use super::{
    context::FenceCtx,
    records::Recorder,
    stored_value::{decode, encode},
};
use crate::{
    base::{
        error::{Error, ErrorKind},
        text::quoted,
    },
    db::{Backend, LeaseAfter},
    lease::{
        run_state::{AdmissionRequest, Event, Refusal, Stop},
        state::ticket::Ticket,
    },
    work::sql::steps::Record,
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
        transact: impl FnOnce(Ticket, Recorder<'c>) -> F,
    ) -> impl Future<Output = Result<T, E>>
    where
        T: DeserializeOwned,
        E: From<Error>,
        F: Future<Output = Result<T, E>>,
    {
        let mut ticket = self.write_ticket();
        async move {
            let call = self.call(&mut ticket, &name).await?;
            if let Some(record) = &call.stored {
                let value = self.result(record)?;
                ticket.withdraw();
                return Ok(call.succeed(value));
            }
            self.stop_if_requested(&mut ticket, &name)?;
            let value = transact(ticket, call.recorder.clone()).await?;
            Ok(call.succeed(value))
        }
    }

    /// Calls `transact` for each batch that has not committed, and returns the last cursor.
    pub(super) fn run_batches<'c, C, E, F>(
        &'c self,
        name: Arc<str>,
        start: C,
        delay: Duration,
        mut transact: impl FnMut(Ticket, Batch<'c>, C) -> F,
    ) -> impl Future<Output = Result<C, E>>
    where
        C: Serialize + DeserializeOwned,
        E: From<Error>,
        F: Future<Output = Result<Position, E>>,
    {
        let mut ticket = self.write_ticket();
        async move {
            let misuse = |why: String| self.misuse(&name, &why);
            if delay > LONGEST_BATCH_DELAY {
                let why = format!("has a delay of {delay:?}, above an hour: use `ctx.postpone`");
                return Err(misuse(why).into());
            }
            let mut call = self.call(&mut ticket, &name).await?;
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
                self.stop_if_requested(&mut ticket, &name)?;
                let replaces = super::records::locate(&self.shared, self.run(), &name).await?;
                let batch = Batch { recorder: call.recorder.clone(), start: position, replaces };
                position = transact(ticket, batch, cursor).await?;
                call.recorder.note_progress();
                ticket = self.write_ticket();
                if !position.is_finished && !delay.is_zero() {
                    self.wait_between_batches(delay).await;
                }
            }
            let cursor = decode(&position.cursor).map_err(misuse)?;
            ticket.withdraw();
            Ok(call.succeed(cursor))
        }
    }

    async fn wait_between_batches(&self, delay: Duration) {
        #[cfg(feature = "testing")]
        if self.shared.injectors.of(self.run()).is_some() {
            return;
        }
        // The next batch reports why the wait has ended early.
        let _ = timeout(delay, select(pin!(self.stopping()), pin!(self.lost()))).await;
    }

    fn result<T: DeserializeOwned>(&self, record: &Record) -> Result<T, Error> {
        let result = match record.batches {
            Some(_) => Err(format!("was recorded by `batches`. {RENAME}")),
            None => decode(&record.value),
        };
        result.map_err(|why| self.misuse(&record.step, &why))
    }

    fn stop_if_requested(&self, ticket: &mut Ticket, name: &str) -> Result<(), Error> {
        if self.shared.shuts_down(self.run()) {
            self.run().state.apply(Event::ShuttingDown);
        }
        let (kind, cause) = match ticket.admit(AdmissionRequest::Step) {
            Ok(()) => return Ok(()),
            Err(Refusal::Stopped(Stop::Pause)) => (ErrorKind::Paused, "a pause"),
            Err(_) => (ErrorKind::ShuttingDown, "a shutdown"),
        };
        let name = quoted(name, 190);
        let message = format!("stopped at step {name} by {cause}; the next run continues there");
        Err(self.run().id.error(kind, message))
    }
}
