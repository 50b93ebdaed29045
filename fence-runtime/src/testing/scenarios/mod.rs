//! The runs of one scenario of `explore`: the run with the fault, and its successors.

use std::{sync::Arc, time::Duration};

use super::{
    cuts::Cuts,
    explore::{NextPeriod, caught, latest_occurrence},
    loops::{Patience, Watcher, hint},
    make_due,
    trial::{Trial, free, not_injected, revoke},
};
use crate::{
    base::model::{
        fault::{Fault, Point},
        lease::Lease,
        work::Work,
    },
    db::{Backend, recorder::Recorder},
    fence::Fence,
    job::FencedJob,
    lease::{
        run_error::RunError,
        state::{active_run::Run, injector::Injector},
    },
    work::run_work::RunWork,
};

mod writes;

const DIVERGED: &str = "Make `setup` restore everything that decides which steps the job takes";

/// A run's result. The last postponement of a loop counts as a success.
type Outcome<J> = Result<(), RunError<<J as FencedJob>::Error>>;

/// A scenario whose runs have ended.
pub(super) struct Played {
    /// That of its first run.
    pub(super) injector: Arc<Injector>,
    /// Whether the data must now be as after a run without a fault.
    pub(super) is_checkable: bool,
}

pub(super) struct Runs<'a, DB: Backend, F> {
    pub(super) fence: &'a Fence<DB>,
    job: F,
    pub(super) watcher: Arc<Watcher>,
    /// That of the current scenario.
    patience: Patience,
    /// `Some` from the first job with a fenced pool on.
    pub(super) recorder: Option<Recorder>,
    /// The start of a failure's message, if the current scenario has cut the job at a write.
    pub(super) cut_write: Option<String>,
    /// The test has stopped a loop before it reached the current scenario's fault.
    pub(super) has_missed_fault: bool,
    /// Empty until the first job is made, which may depend on `setup`.
    pub(super) name: &'static str,
    /// The work of the first run, if the job has a schedule.
    occurrence: Option<Work>,
    /// The work of the period after that.
    following: Option<Work>,
    /// The arguments of `idempotency_key` in the current scenario.
    keys: Vec<String>,
    /// The runs of the current scenario after its first.
    successors: Vec<Arc<Injector>>,
    /// This and the rest are of the latest scenario without a fault.
    usual_steps: Vec<Arc<str>>,
    pub(super) cuts: Cuts,
    pub(super) has_new_table: bool,
    pub(super) has_committed: bool,
    pub(super) postponements: Vec<Duration>,
    pub(super) is_given_up: bool,
}

impl<'a, DB: Backend, J: FencedJob<Db = DB> + 'a, F: FnMut() -> J> Runs<'a, DB, F> {
    pub(super) fn new(fence: &'a Fence<DB>, job: F, exempt: Vec<String>) -> Self {
        Self {
            fence,
            job,
            watcher: Watcher::new(&fence.shared, exempt),
            patience: Patience::Undisturbed,
            recorder: None,
            cut_write: None,
            has_missed_fault: false,
            name: "",
            occurrence: None,
            following: None,
            keys: Vec::new(),
            successors: Vec::new(),
            usual_steps: Vec::new(),
            cuts: Cuts::default(),
            has_new_table: false,
            has_committed: false,
            postponements: Vec::new(),
            is_given_up: false,
        }
    }

    pub(super) fn nothing_explored(&self) -> String {
        let cause = if self.recorder.is_some() {
            "no fenced write. Give it work in `setup`. The test sees neither DDL, nor a table that \
             the job creates anew in each run"
        } else {
            "no fenced transaction. Give it work in `setup`, and write through its context"
        };
        format!("nothing was explored, because the job committed {cause}")
    }

    /// Whether the job has a next period, and idempotency keys that could recur in it.
    pub(super) fn may_repeat_keys(&self) -> bool {
        self.following.is_some() && !self.keys.is_empty()
    }

    pub(super) async fn scenario(
        &mut self,
        plan: Option<(Fault, Point)>,
        patience: Patience,
    ) -> Result<Played, String> {
        let job = (self.job)();
        let is_first = self.name.is_empty();
        self.name = job.name();
        self.patience = patience;
        self.has_missed_fault = false;
        let mut options = job.options();
        if let Some((Fault::Takeover, _)) = plan {
            // The first scenario has recorded the generation. Here it would only renew the lease
            // every second, and so notice the takeover whenever the successor is slow.
            options.generation = None;
        }
        let work = self.with_occurrence(job.work()).await?;
        (self.following, self.keys) = (work.clone().next_occurrence(), Vec::new());
        // The run reports an invalid name.
        match job.lease().lease_name() {
            Ok(lease) if options.fenced_pool => self.record(lease).await?,
            Ok(lease) if is_first => free(self.fence, &lease, Duration::ZERO).await,
            _ => {}
        }
        let trial = Trial::new(self.fence, options, work, job, plan);
        let mut trial = trial.watched(&self.watcher, patience);
        let injector = trial.injector.clone();
        self.successors.clear();
        let diverged = |cause| format!("{cause}. {DIVERGED}");
        match plan {
            None if self.watcher.is_loop() => self.repeat_loop(trial).await?,
            None => self.without_fault(trial).await?,
            Some((Fault::FailedEffect, _)) => return self.after_failed_effect(trial).await,
            Some((fault @ Fault::Cut, point) | (fault, point @ Point::AfterWrite(_))) => {
                self.interrupt_write(trial, fault, point).await?;
            }
            Some((Fault::Takeover, _)) => {
                if let Some(run) = trial.reach().await.map_err(diverged)? {
                    self.successor(&run).await?;
                    drop(trial.resume(&run).await);
                } else {
                    self.has_missed_fault = true;
                }
            }
            Some((Fault::Crash, _)) => {
                if let Some(run) = trial.reach().await.map_err(diverged)? {
                    drop(trial);
                    run.state.settled().await;
                    self.successor(&run).await?;
                } else {
                    self.has_missed_fault = true;
                }
            }
            Some((Fault::LostCommit | Fault::LostResponse, _)) => {
                let result = trial.finish().await;
                let run =
                    injector.run().filter(|_| injector.was_injected() || injector.is_stopped());
                let run = run.ok_or_else(|| diverged(not_injected::<J>(&injector, &result)))?;
                self.has_missed_fault = !injector.was_injected();
                // Nobody retries a run that reports success, so its work must be complete.
                // Nor is work retried that was given up as expected.
                if result.is_err_and(|error| !(error.is_given_up() && self.is_given_up)) {
                    self.successor(&run).await?;
                }
            }
        }
        self.keys.extend(injector.keys());
        Ok(Played { injector, is_checkable: true })
    }

    /// A job may handle a provider's error in any way, even with a panic, and `check` is not
    /// written for that. So the scenario counts only if the run succeeds, or if it goes on to write
    /// and its successor then calls the same effect again.
    async fn after_failed_effect(&mut self, mut trial: Trial<'_, J>) -> Result<Played, String> {
        let has_succeeded = matches!(caught("the job", trial.finish()).await, Ok(Ok(_)));
        let mut played = Played { injector: trial.injector.clone(), is_checkable: has_succeeded };
        if has_succeeded {
            return Ok(played);
        }
        let Some(first) = played.injector.run() else { return Ok(played) };
        let finished = caught("the job", self.successor(&first)).await.flatten();
        let Some(detour) = played.injector.path().detour() else { return Ok(played) };
        let has_repeated = |run: &Arc<Injector>| run.path().started.contains(&detour.effect);
        if !self.successors.iter().any(has_repeated) {
            return Ok(played);
        }
        if let Some(last) = self.successors.last().and_then(|it| it.run()) {
            let unused = RunWork::of(&last.id).unused_steps.names();
            let is_stray =
                |step: &&Arc<str>| unused.contains(*step) && !self.usual_steps.contains(step);
            if let Some(step) = detour.steps.iter().find(is_stray) {
                return Err(detour.explain(step));
            }
        }
        finished?;
        played.is_checkable = true;
        Ok(played)
    }

    pub(super) async fn next_period(&mut self, next: NextPeriod) -> Result<(), String> {
        let unscheduled = "`explore_periods` requires a job with `cron` or `every`";
        let (work, job) = (self.following.clone().ok_or(unscheduled)?, (self.job)());
        let mut trial = Trial::new(self.fence, job.options(), work, job, None);
        // A probed period has no data from `setup`, and may fail in any way.
        let result = caught("the job", trial.finish()).await;
        if let Some(step) = trial.injector.keys().iter().find(|step| self.keys.contains(step)) {
            return Err(format!(
                "two consecutive periods got the same key from `idempotency_key({step:?})`, so the \
                 second would be ignored as a repeat. Use `work_idempotency_key` or `effect`"
            ));
        }
        match (next, trial.injector.run()) {
            (NextPeriod::Checked, _) => {
                result?.map(drop).map_err(|error| format!("the next period failed: {error:#}"))
            }
            (_, Some(run)) if !matches!(result, Ok(Ok(_))) => revoke(self.fence, &run).await,
            _ => Ok(()),
        }
    }

    /// Gives all runs the same occurrence, even if the next one becomes due during the test.
    async fn with_occurrence(&mut self, work: Work) -> Result<Work, String> {
        if !work.policy(self.name).is_ok_and(|policy| policy.schedule.is_some()) {
            return Ok(work);
        }
        if let Some(occurrence) = &self.occurrence {
            return Ok(occurrence.clone());
        }
        let latest = latest_occurrence(self.fence, work).await?;
        Ok(self.occurrence.insert(latest).clone())
    }

    async fn successor(&mut self, first: &Run) -> Result<(), String> {
        revoke(self.fence, first).await?;
        let trial = self.next_attempt(first).await?;
        match self.finish(trial).await?.0 {
            Ok(()) | Err(RunError::Done(_)) => Ok(()),
            Err(RunError::GivenUp(_)) if self.is_given_up => Ok(()),
            Err(RunError::GivenUp(error)) => Err(format!(
                "the successor gave the work up, which the job does not without a fault: {error:#}"
            )),
            Err(error) => Err(format!("the successor could not finish the work: {error:#}")),
        }
    }

    /// Makes a run without a fault, which does not wait for a postponement.
    async fn next_attempt(&mut self, first: &Run) -> Result<Trial<'a, J>, String> {
        let job = (self.job)();
        let lease = job.lease().lease_name().map_err(|error| error.to_string())?;
        if lease != first.id.name {
            return Err(format!(
                "the successor has the lease {lease:?} instead of {:?}. Return the same job from \
                 every call",
                first.id.name
            ));
        }
        let work = self.with_occurrence(job.work()).await?;
        make_due(self.fence, &lease).await.map_err(|error| error.to_string())?;
        let trial = Trial::new(self.fence, job.options(), work, job, None);
        self.successors.push(trial.injector.clone());
        Ok(trial.watched(&self.watcher, self.patience))
    }

    /// Returns the first result that is no postponement, and the delays before it.
    async fn finish(
        &mut self,
        mut trial: Trial<'a, J>,
    ) -> Result<(Outcome<J>, Vec<Duration>), String> {
        let mut delays = Vec::new();
        loop {
            let result = trial.finish().await;
            self.keys.extend(trial.injector.keys());
            match (result, trial.injector.run()) {
                (Err(RunError::Postponed { delay, .. }), Some(run)) => {
                    delays.push(delay);
                    let is_stopped = trial.injector.is_stopped();
                    if is_stopped || !self.watcher.continues(self.patience, delays.len())? {
                        return Ok((Ok(()), delays));
                    }
                    trial = self.next_attempt(&run).await?;
                }
                (result, _) => return Ok((result.map(drop), delays)),
            }
        }
    }

    /// This run of a loop gives the faults their points. An idle loop commits too, so only a
    /// changed table shows that `setup` has given it work again.
    async fn repeat_loop(&mut self, trial: Trial<'a, J>) -> Result<(), String> {
        let before = self.data_version().await?;
        self.without_fault(trial).await?;
        if self.data_version().await? == before && !self.has_new_table {
            return Err("nothing was explored, because the loop changed no table in its second \
                        run. Make `setup` restore its work"
                .into());
        }
        Ok(())
    }

    /// A number that differs after a write.
    async fn data_version(&mut self) -> Result<u64, String> {
        match &mut self.recorder {
            Some(recorder) => Ok(recorder.writes().await?.len() as u64),
            None => self.watcher.checksum().await,
        }
    }

    async fn without_fault(&mut self, trial: Trial<'a, J>) -> Result<(), String> {
        let first = trial.injector.clone();
        let (result, postponements) = self.finish(trial).await?;
        self.watcher.check_tables()?;
        self.postponements = postponements;
        self.is_given_up = result.as_ref().is_err_and(RunError::is_given_up);
        let has_decided = self.is_given_up || !self.postponements.is_empty();
        self.has_committed = first.commits()
            || self.successors.iter().any(|run| run.commits())
            || has_decided && !self.watcher.is_loop();
        if let Some(recorder) = &mut self.recorder {
            self.cuts = Cuts::new(&recorder.writes().await?);
            self.has_new_table = recorder.has_new_table(&self.watcher.exempt).await?;
            self.has_committed |= !self.cuts.is_empty();
        }
        self.usual_steps = first.path().started;
        // The test's own provider has failed, and the job has ended its work on that basis.
        let last = self.successors.last().unwrap_or(&first);
        if let Some(detour) = last.path().detour().filter(|_| result.is_ok() || self.is_given_up)
            && let Some(step) = detour.steps.first()
        {
            return Err(detour.explain(step));
        }
        match result {
            // The next run may write to the new table.
            Ok(()) | Err(RunError::GivenUp(_)) if self.has_committed || self.has_new_table => {
                Ok(())
            }
            Ok(()) => Err(self.nothing_explored()),
            Err(error) if error.is_skipped() => Err(format!(
                "nothing was explored, because the job was skipped ({error}). Use a fresh database"
            )),
            Err(error) => Err(format!("the run failed: {error:#}{}", hint(last))),
        }
    }
}
