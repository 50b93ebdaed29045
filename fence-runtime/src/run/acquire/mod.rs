//! How a run gets its lease. It tries until it has the lease, is refused, or its `wait` is over.
//!
//! One try has these stages:
//!
//! | file | stage |
//! |---|---|
//! | [`generation`](super::generation) | records the job's generation, if it has one |
//! | [`intent`] | reads the job's rows, if it has any, and chooses the work |
//! | [`query`] | sends the acquire, which raises the token if the lease is free |
//! | [`classify`] | decides what the response means, without I/O |
//! | [`won`] | starts to renew a lease that was acquired |
//!
//! A scheduler acquires many leases in one [`batch`], which shares the last two stages.

use std::{sync::Arc, time::Duration};

use futures_util::{FutureExt, future::BoxFuture};
use tokio::{
    task::yield_now,
    time::{Instant, timeout},
};
use tracing::{debug, trace, warn};

use self::{classify::Refusal, intent::Intent};
use crate::{
    backend::Dialect,
    error::{Error, ErrorKind},
    limits::{RUN_RELEASE_TIMEOUT, jittered},
    model::lease::LeaseName,
    plan::snapshot::Completion,
    run::{
        error::{Contended, Done, NotDue, NotStarted, RunError},
        generation::Takeover,
        prepared::Prepared,
        waiting::{WAITING_INTERVAL, Waiting},
    },
    run_state::loss::Loss,
    state::{
        active_run::{Holding, Run},
        shared::{Shared, is_contention, is_lost_response},
        workers::WorkersBehind,
    },
};

pub(crate) mod batch;
mod classify;
mod intent;
mod query;
mod won;

/// Log filters name this target, so it does not follow the module path.
const TARGET: &str = "fence_runtime::acquire";

/// How long an acquire whose connection failed is retried, even in a run that does not wait.
const LOST_ACQUIRE_TIMEOUT: Duration = Duration::from_secs(2);
const LOST_ACQUIRE_DELAY: Duration = Duration::from_millis(100);

/// How often a run plans again because the state changed, before it reports that nothing is due.
const MOST_PLANS: usize = 200;

pub(crate) fn acquire<'a>(
    shared: &'a Arc<Shared>,
    job: &'a Prepared,
) -> BoxFuture<'a, Result<Holding, NotStarted>> {
    Box::pin(async move {
        let mut acquisition = Acquisition::new(shared, job);
        while !shared.stopping.has_begun() {
            let floor = acquisition.floor();
            let delay = match acquisition.try_once(floor).await {
                Ok(Ok(holding)) => return acquisition.finish(holding).await,
                Ok(Err(refusal)) => acquisition.after_refusal(refusal, floor).await?,
                Err(error) => acquisition.after_error(error.of_lease(&job.name), floor)?,
            };
            if !delay.is_zero() {
                let _ = timeout(delay, shared.stopping.begun()).await;
            }
        }
        if let Some(takeover) = acquisition.pending_takeover() {
            takeover.warn_of_shutdown();
        }
        // A loop that begins one run after another would otherwise never let go of its thread.
        yield_now().await;
        Err(shutting_down(&job.name))
    })
}

/// The delay before the next try, or why there is none.
type Retry = Result<Duration, NotStarted>;

/// What a run remembers from one try to the next.
struct Acquisition<'a> {
    shared: &'a Arc<Shared>,
    job: &'a Prepared,
    intent: Intent<'a>,
    takeover: Option<Takeover<'a>>,
    waiting: Waiting,
    /// The completion records that earlier tries have found, and that a plan may not read.
    completions: Vec<Completion>,
    outdated_plans: usize,
    failing_since: Option<Instant>,
}

impl<'a> Acquisition<'a> {
    fn new(shared: &'a Arc<Shared>, job: &'a Prepared) -> Self {
        Self {
            shared,
            job,
            intent: Intent::new(&shared.keeper, job),
            takeover: Takeover::new(shared, job),
            waiting: Waiting::new(job.settings.wait),
            completions: Vec::new(),
            outdated_plans: 0,
            failing_since: None,
        }
    }

    /// The new token must be above this one. After a lost response it is the floor of that try,
    /// because a higher token that this process has seen since may be this run's own.
    fn floor(&self) -> i64 {
        let highest_seen = || self.shared.seen.highest_token(&self.job.name);
        self.intent.floor_of_lost_try.unwrap_or_else(highest_seen)
    }

    async fn try_once(&mut self, floor: i64) -> Result<Result<Holding, Refusal>, Error> {
        if let Some(takeover) = &mut self.takeover
            && let Some(superseded) = takeover.record().await?
        {
            return Ok(Err(Refusal::Superseded(superseded)));
        }
        let must_read = self.outdated_plans > 0;
        if let Err(refusal) = self.intent.plan(self.shared, &self.completions, must_read).await? {
            return Ok(Err(refusal));
        }

        self.intent.may_hold_lease = true;
        let response = query::send(self.shared, &self.intent, floor).await;
        self.intent.may_hold_lease =
            response.as_ref().is_err_and(|it| may_have_acquired(self.shared.dialect(), it));
        Ok(match response? {
            Ok(held) => held.confirm().await.ok_or(Refusal::Outdated(None)),
            Err(refusal) => Err(refusal),
        })
    }

    async fn finish(&mut self, holding: Holding) -> Result<Holding, NotStarted> {
        // From here on `holding` releases the lease, also if a lost try has acquired it.
        self.intent.floor_of_lost_try = None;
        let run = holding.run();
        self.shared.seen.note_token(&run.id.name, run.id.token.get());
        if self.shared.seen.is_outdated(&run.id) {
            run.lease.lose(Loss::Outdated);
        }
        if let Err(error) = self.await_start(run).await {
            // The job has not started, so this release gives its attempt back.
            let _ = timeout(RUN_RELEASE_TIMEOUT, holding.release()).await;
            return Err(error);
        }
        Ok(holding)
    }

    async fn await_start(&self, run: &Run) -> Result<(), NotStarted> {
        if self.shared.workers.is_some() {
            self.await_workers(run).boxed().await?;
        }
        if self.shared.stopping.has_begun() {
            return Err(shutting_down(&self.job.name));
        }
        Ok(())
    }

    /// On Citus, the previous owner's last commit may not have reached its workers yet.
    async fn await_workers(&self, run: &Run) -> Result<(), NotStarted> {
        const FAILED: &str = "the job was not started";
        let lease = &self.job.name;
        tokio::select! {
            biased;
            () = self.shared.stopping.begun() => return Err(shutting_down(lease)),
            () = run.state.paused() => return Err(paused(lease, "it was waiting for Citus")),
            () = run.state.lost() => {}
            never = run.note_polls() => match never {},
            waited = self.shared.await_workers(&run.id, FAILED) => waited.map_err(RunError::Fence)?,
        }
        let error = match run.lease.loss() {
            None => return Ok(()),
            Some(Loss::Overrun(limit)) => {
                let why =
                    format!("Citus workers have not caught up in its `max_runtime` of {limit:?}");
                WorkersBehind(why).into_error(&run.id, FAILED)
            }
            Some(loss) => loss.error(&run.id, &format!("; {FAILED}")),
        };
        Err(RunError::Fence(error))
    }

    async fn after_refusal(&mut self, refusal: Refusal, floor: i64) -> Retry {
        let lease = &self.job.name;
        match refusal {
            Refusal::Held { contended, sent, .. } => self.after_contention(contended, sent, floor),
            Refusal::Outdated(completion) => self.after_outdated_plan(completion),
            Refusal::OtherGeneration => Ok(Duration::ZERO),
            Refusal::SetBack { next } => {
                self.shared.telemetry.token_set_back(&self.job.policy.job);
                Err(RunError::Fence(token_set_back(lease, next, floor)))
            }
            Refusal::InvalidToken(error) => {
                self.intent.may_hold_lease = true;
                Err(RunError::Fence(error.of_lease(lease)))
            }
            Refusal::Superseded(superseded) => {
                debug!(target: TARGET, "{superseded}");
                Err(RunError::Superseded(superseded))
            }
            Refusal::Paused(reason) => {
                debug!(target: TARGET, %lease, reason, "not started: the lease is paused");
                Err(paused(lease, &reason))
            }
            Refusal::NotDue(not_due) => {
                self.end_takeover().await;
                Err(RunError::NotDue(not_due))
            }
            Refusal::Done { completion, holds_lease } => {
                self.intent.may_hold_lease |= holds_lease;
                self.end_takeover().await;
                let done = done(lease, completion);
                debug!(target: TARGET, "{done}");
                Err(RunError::Done(done))
            }
        }
    }

    fn after_contention(&mut self, contended: Contended, sent: Instant, floor: i64) -> Retry {
        let Contended { lease, fence_token: token, holder, .. } = &contended;
        if *token < floor {
            self.shared.telemetry.token_set_back(&self.job.policy.job);
            let message = "the holder's fencing token is below one seen earlier; after a restore \
                           or a failover, see `fence_runtime::manual::incidents`";
            warn!(target: TARGET, %lease, token, before = floor, holder, "{message}");
        }
        self.failing_since = None;
        self.shared.seen.note_token(lease, *token);
        if let Some(floor) = &mut self.intent.floor_of_lost_try {
            *floor = (*floor).max(*token);
        }
        if let Some(takeover) = self.pending_takeover() {
            return takeover.delay(contended, sent).map_err(RunError::Fence);
        }
        if let Some(delay) = self.waiting.next_delay(&contended, sent) {
            trace!(target: TARGET, %lease, holder, "waiting for the lease");
            return Ok(delay);
        }
        debug!(target: TARGET, %lease, holder, "lease contended");
        Err(RunError::Contended(contended))
    }

    fn after_outdated_plan(&mut self, completion: Option<Completion>) -> Retry {
        self.completions.extend(completion);
        self.intent = Intent::new(&self.shared.keeper, self.job);
        self.outdated_plans += 1;
        // A request may have been withdrawn, which its scheduler finds out.
        if self.outdated_plans < MOST_PLANS && self.job.request.is_none() {
            return Ok(Duration::ZERO);
        }
        let lease = self.job.name.clone();
        Err(RunError::NotDue(NotDue { lease, due_in: Some(Duration::ZERO), is_given_up: false }))
    }

    fn after_error(&mut self, error: Error, floor: i64) -> Retry {
        let dialect = self.shared.dialect();
        let is_lost = is_lost_response(dialect, &error);
        if is_lost {
            self.intent.floor_of_lost_try.get_or_insert(floor);
        }
        let is_first = self.failing_since.is_none();
        let failing = self.failing_since.get_or_insert_with(Instant::now).elapsed();
        let left_of_takeover = self.takeover.as_ref().map(|it| it.left_after(&error));
        let left = self.waiting.left().max(left_of_takeover.unwrap_or_default());
        let delay = if is_lost && failing < LOST_ACQUIRE_TIMEOUT {
            LOST_ACQUIRE_DELAY
        } else if !left.is_zero() && (is_lost || is_unavailable(dialect, &error)) {
            WAITING_INTERVAL.min(left)
        } else {
            return Err(RunError::Fence(error));
        };
        if is_first {
            let lease = &self.job.name;
            warn!(target: TARGET, %lease, %error, "the lease could not be acquired; retrying");
        }
        Ok(jittered(delay))
    }

    fn pending_takeover(&mut self) -> Option<&mut Takeover<'a>> {
        self.takeover.as_mut().filter(|takeover| takeover.is_pending())
    }

    /// A new generation that has nothing to run needs the lease no longer.
    async fn end_takeover(&mut self) {
        if let Some(takeover) = self.pending_takeover() {
            takeover.settle().await;
        }
    }
}

fn done(lease: &LeaseName, Completion { key, token, done_at }: Completion) -> Done {
    let done_at = std::time::UNIX_EPOCH + Duration::from_micros(done_at.try_into().unwrap_or(0));
    Done { lease: lease.clone(), work_key: key, fence_token: token, done_at }
}

/// Whether an acquire that has failed may have taken its leases, or may still take them. They must
/// then be released, or they stay idle until they expire.
fn may_have_acquired(dialect: Dialect, error: &Error) -> bool {
    !is_unavailable(dialect, error) && !is_closed(error)
}

/// Nothing was acquired, and the holder is unknown: others had the file or the row locked for the
/// whole time, or no connection was free.
fn is_unavailable(dialect: Dialect, error: &Error) -> bool {
    is_contention(dialect, error) || matches!(error.as_sqlx(), Some(sqlx::Error::PoolTimedOut))
}

/// The service has closed the pool: no query was sent.
fn is_closed(error: &Error) -> bool {
    matches!(error.as_sqlx(), Some(sqlx::Error::PoolClosed))
}

pub(super) fn shutting_down<E>(lease: &LeaseName) -> RunError<E> {
    let message = "the fence is shutting down, so the job was not started";
    RunError::ShuttingDown(Error::new(ErrorKind::ShuttingDown, message).of_lease(lease))
}

fn paused<E>(lease: &LeaseName, reason: &str) -> RunError<E> {
    let message = format!("paused, so the job was not started: {reason}");
    RunError::Paused(Error::new(ErrorKind::Paused, message).of_lease(lease))
}

fn token_set_back(lease: &LeaseName, token: i64, before: i64) -> Error {
    let message = format!(
        "this process has seen token {before} before, so the lease table was restored or emptied, \
         or a failover has lost commits. Follow \"Restores and lost commits\" in \
         `fence_runtime::manual::incidents`; the job starts again after `raise_floor`"
    );
    Error::new(ErrorKind::TokenSetBack, message).of_lease(lease).with_token(token)
}
