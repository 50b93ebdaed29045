//! Calls to other systems, whose results are recorded.

use std::sync::Arc;

use serde::{Serialize, de::DeserializeOwned};

use super::{context::FenceCtx, records::Recorder};
use crate::{
    backend::{Backend, Isolation},
    error::{Error, FromFenceError},
    run_state::{Event, Halt, Request},
    state::{active_run::Run, ticket::Ticket},
    tx::{admission::refused, fenced::TxOptions},
};

/// The record runs none of the job's SQL, so a stricter level or a wait for the workers of Citus
/// could only make it fail.
const RECORD: TxOptions = TxOptions::new().isolation(Isolation::ReadCommitted).local();

impl<DB: Backend, L> FenceCtx<DB, L> {
    /// Calls another system **at least once** for this unit of work, always with the same key: that
    /// of [`work_idempotency_key`](Self::work_idempotency_key). The other system must use the key
    /// to detect a repeat.
    ///
    /// `body` runs outside any transaction, after a [`check`](Self::check) of the lease and of
    /// `max_runtime`. A fenced write then records its result, which a later attempt gets without
    /// running `body`.
    ///
    /// # Errors
    /// As for [`step`](Self::step). After any error, the effect may have happened, so return that
    /// error. To act on a refusal, make it part of the result: see
    /// [Handle a refusal](crate::manual::steps#handle-a-refusal).
    ///
    /// After an error that is not `body`'s own, the run starts no other effect and commits nothing,
    /// unless it calls this effect again with success. A result that cannot be stored gives the
    /// work up.
    ///
    /// # Cancel safety
    /// The effect may have happened without being recorded. A cancellation inside `body` counts as
    /// `body`'s error, and any other as fence's.
    pub fn effect<T: Serialize + DeserializeOwned, E: FromFenceError>(
        &self,
        name: impl AsRef<str>,
        body: impl AsyncFnOnce(&str) -> Result<T, E>,
    ) -> impl Future<Output = Result<T, E>> {
        let name = Arc::<str>::from(name.as_ref());
        let ticket = self.write_ticket();
        async move {
            let mut call = EffectCall::new(self.run(), name.clone());
            ticket.withdraw();
            let step = self.run_step(name, |ticket, recorder| {
                self.call_and_record(&mut call, ticket, recorder, body)
            });
            let value = step.await?;
            call.settle();
            Ok(value)
        }
    }

    async fn call_and_record<T: Serialize + DeserializeOwned, E: From<Error>>(
        &self,
        call: &mut EffectCall<'_>,
        mut ticket: Ticket,
        recorder: Recorder<'_>,
        body: impl AsyncFnOnce(&str) -> Result<T, E>,
    ) -> Result<T, E> {
        let key = self.work_idempotency_key(&recorder.name)?;
        self.check().await?;
        let admitted = ticket.admit(Request::Effect(recorder.name.clone()));
        admitted.map_err(|refusal| refused(&self.run().id, refusal))?;
        call.enter_body();
        #[cfg(feature = "testing")]
        let number = self.shared.injectors.before_effect(self.run(), &recorder.name).await?;
        let value = match body(&key).await {
            Ok(value) => value,
            Err(error) => {
                #[cfg(feature = "testing")]
                self.shared.injectors.note_path(self.run(), |it| it.effect_failed(&recorder.name));
                ticket.withdraw();
                return Err(error);
            }
        };
        #[cfg(feature = "testing")]
        if let Err(error) =
            self.shared.injectors.after_effect(self.run(), &recorder.name, number).await
        {
            ticket.withdraw();
            return Err(error.into());
        }
        call.start_recording();
        let unstorable = Event::Halted(Halt::UnstorableEffect(recorder.name.clone()));
        let recorded =
            recorder.result(value).inspect_err(|_| self.run().state.apply(unstorable))?;
        let commit = self.transact(ticket, RECORD, async |_| Ok(()), |()| Ok(recorded));
        commit.await.map_err(|error: Error| error.into())
    }
}

/// Halts the run if a call of an effect fails or is cancelled outside the job's closure. That
/// includes a failure before the closure, because an earlier attempt may have run the effect.
struct EffectCall<'c> {
    run: &'c Run,
    name: Arc<str>,
    halts_on_drop: bool,
}

impl<'c> EffectCall<'c> {
    fn new(run: &'c Run, name: Arc<str>) -> Self {
        Self { run, name, halts_on_drop: true }
    }

    fn enter_body(&mut self) {
        self.halts_on_drop = false;
    }

    fn start_recording(&mut self) {
        self.halts_on_drop = true;
    }

    /// The job gets the recorded result.
    fn settle(mut self) {
        self.halts_on_drop = false;
        self.run.state.apply(Event::EffectSettled(self.name.clone()));
    }
}

impl Drop for EffectCall<'_> {
    fn drop(&mut self) {
        if self.halts_on_drop {
            self.run.state.apply(Event::Halted(Halt::UnsettledEffect(self.name.clone())));
        }
    }
}
