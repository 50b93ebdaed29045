//! Calls to other systems, whose results are recorded.

use std::sync::Arc;

use serde::{Serialize, de::DeserializeOwned};

use super::{context::FenceCtx, records::Recorder};
use crate::{
    base::error::{Error, FromFenceError},
    db::{Backend, Isolation},
    lease::{
        run_state::{AdmissionRequest, Event, Halt},
        state::{active_run::Run, ticket::Ticket},
        tx::{admission::refused, fenced::TxOptions},
    },
};

/// The record runs none of the job's SQL, so a stricter level or a wait for the workers of Citus
/// could only make it fail.
const RECORD: TxOptions = TxOptions::new().isolation(Isolation::ReadCommitted).local();

/// # Effects
impl<DB: Backend, L> FenceCtx<DB, L> {
    #[doc = page!("api/FenceCtx.effect")]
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
        let admitted = ticket.admit(AdmissionRequest::Effect(recorder.name.clone()));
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
