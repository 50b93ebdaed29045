//! The scenarios whose fault is at a write of the job's fenced pool.

use std::time::Duration;

use futures_util::future::Either;
use tokio::time::timeout;

use super::{DIVERGED, Runs};
use crate::{
    base::model::{
        fault::{Fault, Point},
        lease::LeaseName,
    },
    db::{Backend, recorder::Recorder},
    job::FencedJob,
    lease::run_error::RunError,
    testing::{
        cuts::{until_committed, until_held},
        explore::caught,
        loops::Patience,
        recording,
        trial::{Trial, revoke},
    },
};

/// How long a job continues that was paused after a write. A frozen process learns of its loss
/// sooner, and another driver's pool would retry its rejected session for much longer.
const RESUME_TIMEOUT: Duration = Duration::from_millis(100);

impl<'a, DB: Backend, J: FencedJob<Db = DB> + 'a, F: FnMut() -> J> Runs<'a, DB, F> {
    pub(super) async fn record(&mut self, lease: LeaseName) -> Result<(), String> {
        let recorder = match self.recorder.take() {
            Some(recorder) => recorder,
            None => recording::open(self.fence, &self.watcher, &lease).await?,
        };
        self.recorder.insert(recorder).start(&lease, &self.watcher.exempt).await
    }

    fn recorder(&mut self) -> Result<&mut Recorder, String> {
        self.recorder.as_mut().ok_or_else(|| "the job has no fenced pool".into())
    }

    /// Drops or pauses the job at a write of its pool, in whichever attempt it makes that write.
    pub(super) async fn interrupt_write(
        &mut self,
        mut trial: Trial<'a, J>,
        fault: Fault,
        point: Point,
    ) -> Result<(), String> {
        let not_reached = |ended: &str| {
            format!("the job did not make that write, because the run {ended}. {DIVERGED}")
        };
        let number = self.cuts.number(point).ok_or_else(|| not_reached("has changed"))?;
        self.recorder()?.hold(number).await?;
        let mut postponed = 0;
        let write = loop {
            let result = match until_held(&mut trial, self.recorder()?).await? {
                Either::Left(write) => break write,
                Either::Right(result) => result,
            };
            postponed += 1;
            match (result, trial.injector.run()) {
                // How far a loop gets depends on time.
                _ if trial.injector.is_stopped() => {
                    self.has_missed_fault = true;
                    return Ok(());
                }
                (Err(RunError::Postponed { .. }), Some(run))
                    if self.watcher.continues(Patience::Full, postponed)? =>
                {
                    trial = self.next_attempt(&run).await?;
                }
                (Ok(_), _) => return Err(not_reached("returned Ok")),
                (Err(error), _) => return Err(not_reached(&format!("failed ({error:#})"))),
            }
        };
        let table = write.table.name.escape_debug();
        self.cut_write = Some(format!("{} of `{table}`: ", write.statement));
        let run = trial.injector.run().ok_or("the job has not started")?;
        let is_held = matches!(point, Point::BeforeWrite(_));
        let has_ended = !is_held && until_committed(&mut trial, self.recorder()?).await?;
        if fault == Fault::Takeover && !has_ended && !trial.injector.holds_lock() {
            self.successor(&run).await?;
            // A job may unwrap the error of its next write.
            let _ = timeout(RESUME_TIMEOUT, caught("the job", trial.finish())).await;
            return Ok(());
        }
        drop(trial);
        run.state.settled().await;
        if is_held {
            // This ends the session that waits, so its write is rolled back.
            revoke(self.fence, &run).await?;
            self.recorder()?.release().await?;
        }
        self.successor(&run).await
    }
}
