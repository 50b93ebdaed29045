//! How a run gets its lease. It tries until it has the lease, is refused, or its `wait` is over.
//!
//! The caller makes a [`Request`] for each try, and an [`Acquisition`] decides whether another
//! follows. One try has these stages:
//!
//! | file | stage |
//! |---|---|
//! | [`generation`] | records the job's generation, if it has one |
//! | [`query`] | sends the acquire, which raises the token if the lease is free |
//! | [`classify`] | decides what the response means, without I/O |
//! | [`won`] | starts to renew a lease that was acquired |
//!
//! A scheduler acquires many leases in one [`batch`], which shares the last two stages.

use std::{sync::Arc, time::Duration};

use futures_util::FutureExt;
use tokio::{
    task::yield_now,
    time::{Instant, timeout},
};
use tracing::{debug, trace, warn};

use self::owner::PendingOwner;
pub(crate) use self::{
    classify::Refusal,
    request::Request,
    won::{Acquired, Won},
};
use crate::{
    base::{
        error::{Error, ErrorKind},
        limits::{RUN_RELEASE_TIMEOUT, jittered},
        model::{
            completion::Completion,
            lease::{LeaseName, OwnerToken, Settings},
        },
    },
    db::Dialect,
    lease::{
        acquire::{
            generation::{Generation, Takeover},
            waiting::{WAITING_INTERVAL, Waiting},
        },
        run_error::{Contended, Done, NotStarted, RunError},
        run_state::loss::Loss,
        state::{
            active_run::{Holding, Run},
            shared::{FenceState, is_contention, is_lost_response},
            workers::WorkersBehind,
        },
    },
};

pub(crate) mod batch;
mod classify;
pub(crate) mod generation;
mod owner;
mod query;
mod request;
mod waiting;
mod won;

/// Log filters name this target, so it does not follow the module path.
pub(crate) const TARGET: &str = "fence_runtime::acquire";

/// How long an acquire whose connection failed is retried, even in a run that does not wait.
const LOST_ACQUIRE_TIMEOUT: Duration = Duration::from_secs(2);
const LOST_ACQUIRE_DELAY: Duration = Duration::from_millis(100);

/// The delay before the next try, or why there is none.
pub(crate) type Retry = Result<Duration, NotStarted>;

/// What a run remembers from one try to the next.
pub(crate) struct Acquisition<'a> {
    shared: &'a FenceState,
    lease: &'a LeaseName,
    /// The job's name in metrics.
    job: &'a Arc<str>,
    owner: PendingOwner<'a>,
    takeover: Option<Takeover<'a>>,
    waiting: Waiting,
    failing_since: Option<Instant>,
    /// The latest try has found the lease held, and the next one waits only for that to end.
    awaits_holder: bool,
}

impl<'a> Acquisition<'a> {
    pub(crate) fn new(
        shared: &'a FenceState,
        lease: &'a LeaseName,
        job: &'a Arc<str>,
        settings: Settings,
    ) -> Self {
        Self {
            shared,
            lease,
            job,
            owner: PendingOwner::new(&shared.keeper, lease, settings),
            takeover: Takeover::new(shared, lease, &settings),
            waiting: Waiting::new(settings.wait),
            failing_since: None,
            awaits_holder: false,
        }
    }

    /// The owner token of the next try, and of earlier ones whose response was lost.
    pub(crate) fn owner_token(&self) -> OwnerToken {
        self.owner.claim.owner
    }

    /// The new token must be above this one. After a lost response it is the floor of that try,
    /// because a higher token that this process has seen since may be this run's own.
    pub(crate) fn floor(&self) -> i64 {
        let highest_seen = || self.shared.seen.highest_token(self.lease);
        self.owner.floor_of_lost_try.unwrap_or_else(highest_seen)
    }

    /// Follows each delay. Returns another if this process has just found the lease still held.
    pub(crate) fn further_delay(&mut self) -> Option<Duration> {
        let held = self.awaits_holder.then(|| self.shared.seen.still_held(self.lease, self.job));
        let delay = held.flatten().and_then(|held| self.waiting.further_delay(held));
        self.awaits_holder = delay.is_some();
        delay
    }

    /// Precedes each try.
    pub(crate) async fn record_generation(&mut self) -> Result<Generation, Error> {
        match &mut self.takeover {
            Some(takeover) => takeover.record().await,
            None => Ok(Generation::Current),
        }
    }

    pub(crate) async fn try_once(
        &mut self,
        request: Request,
        floor: i64,
    ) -> Result<Result<Acquired, Refusal>, Error> {
        self.owner.claim.bookkeeping = request.bookkeeping.clone();
        self.owner.may_hold_lease = true;
        let response = query::send(self.shared, &self.owner, request, floor).await;
        self.owner.may_hold_lease =
            response.as_ref().is_err_and(|it| may_have_acquired(self.shared.dialect(), it));
        response
    }

    /// Waits until the job may start.
    pub(crate) async fn finish(&mut self, holding: Holding) -> Result<Holding, NotStarted> {
        // From here on `holding` releases the lease, also if a lost try has acquired it.
        self.owner.floor_of_lost_try = None;
        let run = holding.run();
        self.shared.seen.note_token(&run.id.name, run.id.token.get());
        if !self.owner.settings.wait.is_zero() {
            self.shared.seen.note_own_holder(run, self.job);
        }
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
            return Err(shutting_down(self.lease));
        }
        Ok(())
    }

    /// On Citus, the previous owner's last commit may not have reached its workers yet.
    async fn await_workers(&self, run: &Run) -> Result<(), NotStarted> {
        const FAILED: &str = "the job was not started";
        let lease = self.lease;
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

    pub(crate) async fn after_refusal(&mut self, refusal: Refusal, floor: i64) -> Retry {
        let lease = self.lease;
        match refusal {
            Refusal::Held { contended, sent, .. } => self.after_contention(contended, sent, floor),
            Refusal::Outdated(_) => {
                // The next try is for other work, so it needs another owner token.
                self.owner = PendingOwner::new(&self.shared.keeper, lease, self.owner.settings);
                Ok(Duration::ZERO)
            }
            Refusal::OtherGeneration => Ok(Duration::ZERO),
            Refusal::SetBack { next } => {
                self.shared.telemetry.token_set_back(self.job);
                Err(RunError::Fence(token_set_back(lease, next, floor)))
            }
            Refusal::InvalidToken(error) => {
                self.owner.may_hold_lease = true;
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
                self.owner.may_hold_lease |= holds_lease;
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
            self.shared.telemetry.token_set_back(self.job);
            let message = "the holder's fencing token is below one seen earlier; after a restore \
                           or a failover, see `fence_runtime::manual::incidents`";
            warn!(target: TARGET, %lease, token, before = floor, holder, "{message}");
        }
        self.failing_since = None;
        self.shared.seen.note_token(lease, *token);
        if let Some(floor) = &mut self.owner.floor_of_lost_try {
            *floor = (*floor).max(*token);
        }
        if let Some(takeover) = self.pending_takeover() {
            return takeover.delay(contended, sent).map_err(RunError::Fence);
        }
        if let Some(delay) = self.waiting.next_delay(&contended, sent) {
            trace!(target: TARGET, %lease, holder, "waiting for the lease");
            // With an expired lease, a generation or a lost response, each try can end differently.
            self.awaits_holder = !contended.remaining.is_zero()
                && self.takeover.is_none()
                && self.owner.floor_of_lost_try.is_none();
            if self.awaits_holder {
                self.shared.seen.note_holder(lease, *token, self.job);
            }
            return Ok(delay);
        }
        debug!(target: TARGET, %lease, holder, "lease contended");
        Err(RunError::Contended(contended))
    }

    pub(crate) fn after_error(&mut self, error: Error, floor: i64) -> Retry {
        let dialect = self.shared.dialect();
        let is_lost = is_lost_response(dialect, &error);
        if is_lost {
            self.owner.floor_of_lost_try.get_or_insert(floor);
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
            let lease = self.lease;
            warn!(target: TARGET, %lease, %error, "the lease could not be acquired; retrying");
        }
        Ok(jittered(delay))
    }

    /// The error of a run that a shutdown has kept from its next try.
    pub(crate) async fn abandon(&mut self) -> NotStarted {
        if let Some(takeover) = self.pending_takeover() {
            takeover.warn_of_shutdown();
        }
        // A loop that begins one run after another would otherwise never let go of its thread.
        yield_now().await;
        shutting_down(self.lease)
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

pub(crate) fn shutting_down<E>(lease: &LeaseName) -> RunError<E> {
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
