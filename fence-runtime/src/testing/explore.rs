//! Runs a job once for every fault at every transaction boundary.

use std::{panic::AssertUnwindSafe, sync::Arc, time::Duration};

use futures_util::FutureExt;
use sqlx::error::BoxDynError;

use super::{
    Failure, make_due,
    trial::{RunResult, Trial, in_time, not_injected, revoke},
};
use crate::{
    backend::{Backend, now, testing::delete_completions},
    fence::Fence,
    job::FencedJob,
    keeper::held_lease::Term,
    model::{
        fault::{Fault, Point},
        lease::Lease,
        work::Work,
    },
    run::{error::RunError, message_of},
    state::injector::Injector,
};

/// How often a job may postpone its work in one scenario.
pub(super) const MOST_POSTPONEMENTS: usize = 100;

/// What [`explore`] has tested.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Report {
    /// The scenarios, in order. All have passed, and there is at least one.
    pub scenarios: Vec<(Fault, Point)>,
    /// The delay of each [postponement](crate::FenceCtx::postpone) without a fault.
    pub postponements: Vec<Duration>,
    /// Without a fault, the job [gave its work up](crate::FenceCtx::give_up).
    pub is_given_up: bool,
}

/// Runs a job without a fault, and then once for each [`Fault`] at each [`Point`] of that run.
///
/// Each scenario calls `setup`, runs `job()` with its fault, lets another `job()` finish the work,
/// and calls `check`. `setup` must restore the same data every time; the explorer itself deletes
/// the completion records that its runs write. `check` fails by returning an error or panicking.
///
/// Postponed work continues at once. A successor may give the work up only if the job also does so
/// without a fault; the [`Report`] says whether it does.
///
/// If a `cron` or `every` job calls [`idempotency_key`](crate::FenceCtx::idempotency_key), its next
/// period runs once too, and must not get the same key.
///
/// See [the manual](crate::manual::testing) for an example and the limits.
///
/// # Errors
/// Stops at the first scenario that fails, and leaves its data in the database. It is also a
/// failure if the job is skipped, commits no fenced transaction, or does not reach a planned fault.
pub async fn explore<J: FencedJob>(
    fence: &Fence<J::Db>,
    setup: impl AsyncFnMut() -> Result<(), BoxDynError>,
    job: impl FnMut() -> J,
    check: impl AsyncFnMut() -> Result<(), BoxDynError>,
) -> Result<Report, Failure> {
    explore_all(fence, setup, job, check, NextPeriod::Omitted).await
}

/// As [`explore`], but each scenario covers two consecutive periods of a `cron` or `every` job. The
/// first has the fault, the second runs undisturbed, and `check` then sees the work of both.
///
/// # Errors
/// As for [`explore`]. It is also a failure if the job has no schedule, the second period fails, or
/// both get the same key from [`idempotency_key`](crate::FenceCtx::idempotency_key).
pub async fn explore_periods<J: FencedJob>(
    fence: &Fence<J::Db>,
    setup: impl AsyncFnMut() -> Result<(), BoxDynError>,
    job: impl FnMut() -> J,
    check: impl AsyncFnMut() -> Result<(), BoxDynError>,
) -> Result<Report, Failure> {
    explore_all(fence, setup, job, check, NextPeriod::Checked).await
}

/// Whether a scenario includes the period after the one with the fault.
#[derive(Clone, Copy, PartialEq, Eq)]
enum NextPeriod {
    Omitted,
    /// Only its idempotency keys count, because `setup` and `check` are written for one period.
    Probed,
    Checked,
}

async fn explore_all<J: FencedJob>(
    fence: &Fence<J::Db>,
    mut setup: impl AsyncFnMut() -> Result<(), BoxDynError>,
    job: impl FnMut() -> J,
    mut check: impl AsyncFnMut() -> Result<(), BoxDynError>,
    next: NextPeriod,
) -> Result<Report, Failure> {
    let mut runs = Runs {
        fence,
        job,
        name: "",
        occurrence: None,
        following: None,
        keys: Vec::new(),
        postponements: Vec::new(),
        is_given_up: false,
    };
    let mut test = async |scenario, next| {
        let tested = in_time(Box::pin(async {
            caught("`setup`", setup()).await?.map_err(|e| format!("`setup` failed: {e}"))?;
            let injector = caught("the job", Box::pin(runs.scenario(scenario))).await??;
            if next != NextPeriod::Omitted {
                caught("the job", Box::pin(runs.next_period(next))).await??;
            }
            if next != NextPeriod::Probed {
                caught("`check`", check()).await?.map_err(|e| format!("`check` failed: {e}"))?;
            }
            let reopened = reopen_work(fence, &injector).await;
            reopened.map_err(|e| format!("the completion record could not be deleted: {e}"))?;
            Ok((injector.possible(), runs.following.is_some() && !runs.keys.is_empty()))
        }));
        tested.await.map_err(|cause| Failure { job: runs.name, scenario, cause })
    };
    let (scenarios, may_repeat_keys) = test(None, next).await?;
    if may_repeat_keys && next == NextPeriod::Omitted {
        test(None, NextPeriod::Probed).await?;
    }
    for scenario in &scenarios {
        test(Some(*scenario), next).await?;
    }
    Ok(Report { scenarios, postponements: runs.postponements, is_given_up: runs.is_given_up })
}

struct Runs<'a, DB: Backend, F> {
    fence: &'a Fence<DB>,
    job: F,
    /// Empty until the first job is made, which may depend on `setup`.
    name: &'static str,
    /// The work of the first run, if the job has a schedule.
    occurrence: Option<Work>,
    /// The work of the period after that.
    following: Option<Work>,
    /// The arguments of `idempotency_key` in the current scenario.
    keys: Vec<String>,
    /// This and the next are of the latest scenario without a fault.
    postponements: Vec<Duration>,
    is_given_up: bool,
}

impl<DB: Backend, J: FencedJob<Db = DB>, F: FnMut() -> J> Runs<'_, DB, F> {
    async fn scenario(&mut self, plan: Option<(Fault, Point)>) -> Result<Arc<Injector>, String> {
        let job = (self.job)();
        self.name = job.name();
        let mut options = job.options();
        if let Some((Fault::Takeover, _)) = plan {
            // The first scenario has recorded the generation. Here it would only renew the lease
            // every second, and so notice the takeover whenever the successor is slow.
            options.generation = None;
        }
        let work = self.with_occurrence(job.work()).await?;
        (self.following, self.keys) = (work.clone().next_occurrence(), Vec::new());
        let mut trial = Trial::new(self.fence, options, work, job, plan);
        let injector = trial.injector.clone();
        let diverged = |cause| {
            format!(
                "{cause}. Make `setup` restore everything that decides which steps the job takes"
            )
        };
        match plan.map(|(fault, _)| fault) {
            None => self.without_fault(trial).await?,
            Some(Fault::Takeover) => {
                let term = trial.pause().await.map_err(diverged)?;
                self.successor(&term).await?;
                drop(trial.resume(&term).await);
            }
            Some(Fault::Crash) => {
                let term = trial.pause().await.map_err(diverged)?;
                drop(trial);
                term.settled().await;
                self.successor(&term).await?;
            }
            Some(Fault::LostCommit | Fault::LostResponse) => {
                let result = trial.finish().await;
                let term = injector.term().filter(|_| injector.was_injected());
                let term = term.ok_or_else(|| diverged(not_injected::<J>(&injector, &result)))?;
                // Nobody retries a run that reports success, so its work must be complete.
                // Nor is work retried that was given up as expected.
                if result.is_err_and(|error| !(error.is_given_up() && self.is_given_up)) {
                    self.successor(&term).await?;
                }
            }
        }
        self.keys.extend(injector.keys());
        Ok(injector)
    }

    async fn next_period(&mut self, next: NextPeriod) -> Result<(), String> {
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
        match (next, trial.injector.term()) {
            (NextPeriod::Checked, _) => {
                result?.map(drop).map_err(|error| format!("the next period failed: {error:#}"))
            }
            (_, Some(term)) if !matches!(result, Ok(Ok(_))) => revoke(self.fence, &term).await,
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

    async fn successor(&mut self, first: &Term) -> Result<(), String> {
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
        revoke(self.fence, first).await?;
        let result = self.continued(first, job, work).await?;
        match self.after_postponements(first, result).await?.0 {
            Ok(_) | Err(RunError::Done(_)) => Ok(()),
            Err(RunError::GivenUp(_)) if self.is_given_up => Ok(()),
            Err(RunError::GivenUp(error)) => Err(format!(
                "the successor gave the work up, which the job does not without a fault: {error:#}"
            )),
            Err(error) => Err(format!("the successor could not finish the work: {error:#}")),
        }
    }

    /// Runs the job without a fault, and without waiting for a postponement.
    async fn continued(
        &mut self,
        first: &Term,
        job: J,
        work: Work,
    ) -> Result<RunResult<J>, String> {
        if self.fence.shared.has_work_tables() {
            make_due(self.fence, &first.id.name).await.map_err(|error| error.to_string())?;
        }
        let mut trial = Trial::new(self.fence, job.options(), work, job, None);
        let result = trial.finish().await;
        self.keys.extend(trial.injector.keys());
        Ok(result)
    }

    /// Returns the first result that is no postponement, and the delays before it.
    async fn after_postponements(
        &mut self,
        first: &Term,
        mut result: RunResult<J>,
    ) -> Result<(RunResult<J>, Vec<Duration>), String> {
        let mut delays = Vec::new();
        while let Err(RunError::Postponed { delay, .. }) = result {
            if delays.len() == MOST_POSTPONEMENTS {
                return Err(format!("the job has postponed its work {MOST_POSTPONEMENTS} times"));
            }
            delays.push(delay);
            let job = (self.job)();
            let work = self.with_occurrence(job.work()).await?;
            result = self.continued(first, job, work).await?;
        }
        Ok((result, delays))
    }

    async fn without_fault(&mut self, mut trial: Trial<'_, J>) -> Result<(), String> {
        let mut result = trial.finish().await;
        let has_decided = result.as_ref().is_err_and(|it| it.is_given_up() || it.is_postponed());
        let commits = trial.injector.commits();
        if let Some(term) = trial.injector.term() {
            (result, self.postponements) = self.after_postponements(&term, result).await?;
        }
        self.is_given_up = result.as_ref().is_err_and(RunError::is_given_up);
        match result {
            Ok(_) | Err(RunError::GivenUp(_)) if commits || has_decided => Ok(()),
            Ok(_) => {
                let cause = "nothing was explored, because the job committed no fenced \
                             transaction. Give it work in `setup`, and write through its context";
                Err(cause.into())
            }
            Err(error) if error.is_skipped() => Err(format!(
                "nothing was explored, because the job was skipped ({error}). Use a fresh database"
            )),
            Err(error) => Err(format!("the run failed: {error:#}")),
        }
    }
}

/// Pins scheduled work to the occurrence that became due last.
pub(super) async fn latest_occurrence<DB: Backend>(
    fence: &Fence<DB>,
    work: Work,
) -> Result<Work, String> {
    let failed = |error| format!("the database's clock could not be read: {error}");
    let mut conn = fence.shared.pool.acquire().await.map_err(failed)?;
    let now = now::<DB::Protocol>(&mut conn).await.map_err(failed)?;
    Ok(work.fixed(|schedule| {
        schedule.latest(now).ok_or_else(|| "the database's clock is out of range".into())
    }))
}

/// Lets the next scenario do the same unit of work again.
pub(super) async fn reopen_work<DB: Backend>(
    fence: &Fence<DB>,
    injector: &Injector,
) -> sqlx::Result<()> {
    let Some(term) = injector.term().filter(|term| term.id.work.is_some()) else { return Ok(()) };
    let mut conn = fence.shared.pool.acquire().await?;
    // A successor that has given the work up has left its steps.
    let has_steps = cfg!(feature = "steps") && fence.shared.has_work_tables();
    delete_completions::<DB::Protocol>(&mut conn, &fence.shared.tables, &term.id, has_steps).await
}

/// Catches a failed assertion, so that the failure can name its scenario.
pub(super) async fn caught<T>(what: &str, step: impl Future<Output = T>) -> Result<T, String> {
    let result = AssertUnwindSafe(step).catch_unwind().await;
    result.map_err(|panic| format!("{what} panicked: {}", message_of(&panic)))
}
