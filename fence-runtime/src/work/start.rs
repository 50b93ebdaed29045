//! Starts a job's work: plans it, and then acquires the lease for it.
//!
//! The acquire stores the planned attempt only if the rows are still as the plan has read them.
//! Otherwise the lease is released, and the job is planned again.

use std::{mem::replace, sync::Arc, time::Duration};

use futures_util::future::{BoxFuture, join_all};
use tokio::time::{Instant, timeout};
use tracing::warn;

use super::{
    job_spec::JobSpec,
    tracking::{decide, log_changes},
};
use crate::{
    base::{error::Error, model::completion::Completion},
    lease::{
        acquire::{
            Acquired, Acquisition, Refusal, Request, Retry, TARGET, Won,
            batch::{self, BatchResponse, Startable},
            generation::Generation,
        },
        keeper::held_lease::Grant,
        run_error::{Contended, NotDue, NotStarted, RunError},
        state::{
            active_run::{Holding, Run},
            shared::FenceState,
        },
    },
    work::{
        plan::{
            Idle, Plan, Step,
            attempt::{Attempt, RowState},
            snapshot::{LeaseState, Snapshot, Target},
        },
        run_work::RunWork,
        sql::transitions::{self, START, START_NEW},
    },
};

/// How often a run plans again because the state changed, before it reports that nothing is due.
const MOST_PLANS: usize = 200;

/// Tries until the job has its lease, is refused, or its `wait` is over.
pub(crate) fn acquire<'a>(
    shared: &'a FenceState,
    job: &'a JobSpec,
) -> BoxFuture<'a, Result<Holding, NotStarted>> {
    let start = Start {
        shared,
        job,
        acquisition: Acquisition::new(shared, &job.name, &job.policy.job, job.settings),
        latest: None,
        completions: Vec::new(),
        outdated_plans: 0,
        other_token: None,
    };
    Box::pin(start.run())
}

/// What a run remembers from one plan to the next.
struct Start<'a> {
    shared: &'a FenceState,
    job: &'a JobSpec,
    acquisition: Acquisition<'a>,
    /// The request of the latest try with the acquisition's owner token.
    latest: Option<Request>,
    /// The completion records that earlier tries have found, and that a plan may not read.
    completions: Vec<Completion>,
    outdated_plans: usize,
    /// The token of the holder that the latest try has found without this work.
    other_token: Option<i64>,
}

impl Start<'_> {
    async fn run(mut self) -> Result<Holding, NotStarted> {
        let stopping = &self.shared.stopping;
        while !stopping.has_begun() {
            let floor = self.acquisition.floor();
            let delay = match self.try_once(floor).await {
                Ok(Ok(holding)) => return self.acquisition.finish(holding).await,
                Ok(Err(refusal)) => self.after_refusal(refusal, floor).await?,
                Err(error) => {
                    self.acquisition.after_error(error.of_lease(&self.job.name), floor)?
                }
            };
            self.wait(delay).await;
        }
        Err(self.acquisition.abandon().await)
    }

    /// Returns when the next try is due, or at a shutdown.
    async fn wait(&mut self, delay: Duration) {
        let mut next = Some(delay);
        while let Some(delay) = next {
            if !delay.is_zero() && timeout(delay, self.shared.stopping.begun()).await.is_ok() {
                return;
            }
            next = self.acquisition.further_delay();
        }
    }

    async fn try_once(&mut self, floor: i64) -> Result<Result<Holding, Refusal>, Error> {
        // A disabled job must not cancel the holder.
        let generation = if self.job.policy.is_disabled {
            Generation::Current
        } else {
            self.acquisition.record_generation().await?
        };
        match generation {
            Generation::Current => {}
            Generation::Supersedes { token } => self.close_attempt(token).await?,
            Generation::Superseded(superseded) => return Ok(Err(Refusal::Superseded(superseded))),
        }
        let request = match self.plan().await? {
            Ok(request) => request,
            Err(refusal) => return Ok(Err(refusal)),
        };
        self.latest = Some(request.clone());
        Ok(match self.acquisition.try_once(request, floor).await? {
            Ok(acquired) => confirm(acquired).await.ok_or(Refusal::Outdated(None)),
            Err(refusal) => Err(refusal),
        })
    }

    /// The older run may have counted an attempt, whether or not this job does.
    async fn close_attempt(&self, token: i64) -> Result<(), Error> {
        let failed = "the older run's attempt could not be closed";
        let target = Target { key: self.job.once().map(|it| it.0.clone()), ..self.job.target() };
        let closed = self.shared.run_query(failed, (target, token), |link, (job, token)| {
            Box::pin(transitions::supersede(link, job, *token))
        });
        if closed.await.map_err(|error| error.of_lease(&self.job.name))? {
            warn!(
                target: TARGET, lease = %self.job.name, token,
                generation = self.job.settings.generation,
                "a newer generation replaces the unfinished work of this token with another key"
            );
        }
        Ok(())
    }

    /// Returns what to acquire, or why no acquire is needed. After an outdated try, it reads the
    /// rows even of a job that usually starts without that.
    async fn plan(&self) -> Result<Result<Request, Refusal>, Error> {
        let Self { shared, job, .. } = *self;
        if shared.pool.is_closed() || !(job.policy.is_planned() || self.outdated_plans > 0) {
            let checks_row = job.once().is_some();
            let has_row = checks_row || shared.history.is_some();
            let attempt = has_row.then(|| job.unplanned_attempt(RowState::Unplanned));
            let work = RunWork { attempt, checks_row, ..RunWork::default() };
            return Ok(Ok(request(job.clone(), work)));
        }
        let Some((snapshot, plan)) = decide(shared, &[job], &self.completions).await?.pop() else {
            return Ok(Err(Refusal::Outdated(None)));
        };
        let owner = Some(self.acquisition.owner_token().to_string());
        if let Some(latest) = &self.latest
            && snapshot.work.iter().any(|row| row.owner_token == owner)
        {
            // A try whose response was lost has stored its attempt.
            return Ok(Ok(latest.clone()));
        }
        follow(job, plan, &snapshot)
    }

    async fn after_refusal(&mut self, refusal: Refusal, floor: i64) -> Retry {
        if let Refusal::Outdated(completion) = &refusal {
            self.completions.extend(completion.clone());
            self.latest = None;
            self.outdated_plans += 1;
            // A request may have been withdrawn, which its scheduler finds out.
            if self.outdated_plans >= MOST_PLANS || self.job.scheduling.request.is_some() {
                let lease = self.job.name.clone();
                let due_in = Some(Duration::ZERO);
                return Err(RunError::NotDue(NotDue {
                    lease,
                    due_in,
                    is_given_up: false,
                    is_disabled: false,
                    advice: None,
                }));
            }
        }
        let is_busy = matches!(refusal, Refusal::Held { is_for_same_work: false, .. })
            && self.job.depends_on_caller();
        match self.acquisition.after_refusal(refusal, floor).await {
            Err(RunError::Contended(holder)) if is_busy => self.after_other_work(holder),
            retry => retry,
        }
    }

    /// A call for the same work also holds the lease without it, for a moment after an outdated
    /// plan or a failure. So only a holder that two tries have found is doing other work.
    fn after_other_work(&mut self, holder: Contended) -> Retry {
        let token = Some(holder.fence_token);
        self.outdated_plans += 1;
        if replace(&mut self.other_token, token) == token || self.outdated_plans >= MOST_PLANS {
            return Err(RunError::Busy(holder));
        }
        Ok(Duration::ZERO)
    }
}

fn follow(
    job: &JobSpec,
    plan: Plan,
    snapshot: &Snapshot,
) -> Result<Result<Request, Refusal>, Error> {
    // The acquire then reports the holder, or the reason for the pause.
    let without_work = || planned_request(job.clone(), job.unplanned_attempt(RowState::Void));
    Ok(match plan.step {
        Step::Start(start) => {
            Ok(planned_request(job.clone(), job.attempt(*start, plan.changes, snapshot)))
        }
        Step::Confirm | Step::Paused { name: None, .. } => Ok(without_work()),
        Step::Paused { name: Some(name), .. } => {
            Ok(Request { pause_of: name.into(), ..without_work() })
        }
        Step::Again | Step::ReadDetails | Step::AwaitLists => Err(Refusal::Outdated(None)),
        Step::Fail(error) | Step::NameInUse(error) => return Err(error),
        Step::Wait { why: Idle::Done(completion), .. } => {
            Err(Refusal::Done { completion, holds_lease: false })
        }
        Step::Wait { why: Idle::Disabled, .. } => Err(Refusal::NotDue(NotDue {
            lease: job.name.clone(),
            due_in: None,
            is_given_up: false,
            is_disabled: true,
            advice: None,
        })),
        Step::Wait { until, why } => Err(Refusal::NotDue(NotDue {
            lease: job.name.clone(),
            due_in: until.map(|until| Duration::from_micros(until.abs_diff(snapshot.now))),
            is_given_up: why == Idle::GivenUp,
            is_disabled: false,
            advice: snapshot.advice_on_waiting(job.policy.schedule.is_some(), until),
        })),
    })
}

fn planned_request(job: JobSpec, attempt: Arc<Attempt>) -> Request {
    let checks_holder = job.depends_on_caller();
    request(job, RunWork { attempt: Some(attempt), checks_holder, ..RunWork::default() })
}

fn request(job: JobSpec, work: RunWork) -> Request {
    let work = Arc::new(work);
    let attempt = work.attempt.as_deref();
    let has_schedule = attempt.is_some_and(|it| it.row().schedule_id.is_some());
    Request {
        path: job.path,
        pause_of: job.policy.job.clone(),
        work: job.query(attempt),
        has_alternatives: has_schedule && job.scheduling.request.is_none(),
        bookkeeping: work.clone(),
        new_run: Arc::new(move |grant, won| new_run(&job, &work, grant, won)),
    }
}

fn new_run(job: &JobSpec, work: &RunWork, grant: Grant, won: &Won) -> Run {
    let info = job.info(work.attempt.as_deref(), won.start.attempt);
    let period = work.attempt.as_ref().and_then(|it| it.row().times());
    let end_of_wait = period.and_then(|it| job.rules().end_of_commit_wait(it, won.acquired_at));
    let wait = end_of_wait.map(|end| Duration::from_micros(end.abs_diff(won.acquired_at)));
    let mut run = Run::new(grant, info, job.reporting.clone(), job.telemetry.clone());
    run.starts_at = wait.map(|wait| Instant::now() + wait);
    run.has_earlier_steps = work.has_steps() || won.start.has_earlier_steps;
    run
}

/// As [`Acquired::confirm`], and logs what the plan has changed.
async fn confirm(acquired: Acquired) -> Option<Holding> {
    let holding = acquired.confirm().await?;
    let run = holding.run();
    let Run { id, info, reporting, .. } = &**run;
    if let Some(attempt) = &RunWork::of(id).attempt {
        log_changes(&id.name, &info.job, &attempt.changes, false, reporting, run.telemetry());
    }
    Some(holding)
}

/// Whether [`acquire_batch`] can take the job's lease.
pub(crate) fn can_batch(shared: &FenceState, job: &JobSpec, lease: &LeaseState) -> bool {
    lease.is_released() && batch::can_batch(shared, &job.name, &job.settings, lease.token)
}

/// A job whose lease had this state when `attempt` was planned. The database's clock has reached
/// `now`.
pub(crate) fn startable(
    job: JobSpec,
    attempt: Arc<Attempt>,
    lease: LeaseState,
    now: i64,
) -> Startable {
    Startable {
        lease: job.name.clone(),
        settings: job.settings,
        valid: attempt.valid.clone(),
        attempt: attempt.row().attempts,
        token: lease.token,
        last_outcome: lease.outcome,
        now: now.max(attempt.row().updated_at),
        request: planned_request(job, attempt),
    }
}

/// See [`batch::acquire_batch`].
pub(crate) async fn acquire_batch(
    shared: &Arc<FenceState>,
    jobs: Vec<Startable>,
) -> Result<BatchResponse<Holding>, Error> {
    Ok(match batch::acquire_batch(shared, jobs, &[START, START_NEW]).await? {
        BatchResponse::Blocked => BatchResponse::Blocked,
        BatchResponse::Acquired(held) => {
            let confirmed = held.into_iter().map(|held| async { confirm(held?).await });
            BatchResponse::Acquired(join_all(confirmed).await)
        }
    })
}
