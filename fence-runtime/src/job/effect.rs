//! Calls to other systems, whose results are recorded.

use std::sync::Arc;

use serde::{Serialize, de::DeserializeOwned};

use super::{context::FenceCtx, intent::Intent, records::Recorder};
use crate::{
    backend::Backend,
    error::Error,
    keeper::held_lease::{Halt, Term},
    tx::{admission::after_halt, fenced::TxOptions},
};

impl<DB: Backend, L> FenceCtx<DB, L> {
    /// Calls another system **at least once** for this unit of work, always with the same key: that
    /// of [`work_idempotency_key`](Self::work_idempotency_key). The other system must use the key
    /// to detect a repeat.
    ///
    /// `body` runs outside any transaction, after a [`check`](Self::check) of the lease. A fenced
    /// write then records its result, which a later attempt gets without running `body`.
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
    pub fn effect<T: Serialize + DeserializeOwned, E: From<Error>>(
        &self,
        name: impl AsRef<str>,
        body: impl AsyncFnOnce(&str) -> Result<T, E>,
    ) -> impl Future<Output = Result<T, E>> {
        let name = Arc::<str>::from(name.as_ref());
        let intent = self.intends_a_step();
        async move {
            let mut call = EffectCall::new(self.term(), name.clone());
            intent.settle();
            let step = self.run_step(name, |intent, recorder| {
                self.call_and_record(&mut call, intent, recorder, body)
            });
            let value = step.await?;
            call.settle();
            Ok(value)
        }
    }

    async fn call_and_record<T: Serialize + DeserializeOwned, E: From<Error>>(
        &self,
        call: &mut EffectCall<'_>,
        intent: Intent<'_>,
        recorder: Recorder<'_>,
        body: impl AsyncFnOnce(&str) -> Result<T, E>,
    ) -> Result<T, E> {
        let key = self.work_idempotency_key(&recorder.name)?;
        self.check().await?;
        call.enter_body()?;
        #[cfg(feature = "testing")]
        let number = self.shared.injectors.before_effect(self.term(), &recorder.name).await?;
        let value = match body(&key).await {
            Ok(value) => value,
            Err(error) => {
                #[cfg(feature = "testing")]
                self.shared.injectors.note_path(self.term(), |it| it.effect_failed(&recorder.name));
                intent.settle();
                return Err(error);
            }
        };
        #[cfg(feature = "testing")]
        if let Err(error) =
            self.shared.injectors.after_effect(self.term(), &recorder.name, number).await
        {
            intent.settle();
            return Err(error.into());
        }
        call.start_recording();
        let unstorable = Halt::UnstorableEffect(recorder.name.clone());
        let recorded = recorder.result(value).inspect_err(|_| self.term().halt(unstorable))?;
        let commit =
            self.transact(intent, TxOptions::EFFECT_RECORD, async |_| Ok(()), |()| Ok(recorded));
        commit.await.map_err(|error: Error| error.into())
    }
}

/// Halts the run if a call of an effect fails or is cancelled outside the job's closure. That
/// includes a failure before the closure, because an earlier attempt may have run the effect.
struct EffectCall<'c> {
    term: &'c Term,
    halt: Halt,
    halts_on_drop: bool,
}

impl<'c> EffectCall<'c> {
    fn new(term: &'c Term, name: Arc<str>) -> Self {
        Self { term, halt: Halt::UnsettledEffect(name), halts_on_drop: true }
    }

    /// A halted run may repeat only the effect that has halted it first. A later one could be the
    /// refund for it.
    fn enter_body(&mut self) -> Result<(), Error> {
        if let Some(other) = self.term.halted().filter(|halt| *halt != self.halt) {
            return Err(after_halt(self.term, &other));
        }
        self.halts_on_drop = false;
        Ok(())
    }

    fn start_recording(&mut self) {
        self.halts_on_drop = true;
    }

    /// The job gets the recorded result.
    fn settle(mut self) {
        self.halts_on_drop = false;
        self.term.lift(&self.halt);
    }
}

impl Drop for EffectCall<'_> {
    fn drop(&mut self) {
        if self.halts_on_drop {
            self.term.halt(self.halt.clone());
        }
    }
}
