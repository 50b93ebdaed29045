//! How a run gets its lease: it asks until the lease is acquired, or the time to wait is over.

use std::{sync::Arc, time::Duration};

use tokio::{
    task::yield_now,
    time::{Instant, timeout},
};
use tracing::{debug, warn};

use crate::{
    backend::Backend,
    error::{Error, ErrorKind},
    keeper::{Holding, loss::Loss},
    limits::{RUN_RELEASE_LIMIT, jittered},
    model::lease::LeaseName,
    run::{
        error::{Contended, NotDue, NotStarted, RunError},
        generation::Takeover,
        prepared::Prepared,
        try_acquire::{Acquired, TARGET, Tries, plan, try_acquire},
        waiting::{WAITING_INTERVAL, Waiting},
    },
    state::shared::{Shared, is_contention, is_lost_answer},
};

/// How long an acquire whose connection failed is repeated, even in a run that does not wait.
const LOST_ACQUIRE_LIMIT: Duration = Duration::from_secs(2);
const LOST_ACQUIRE_PAUSE: Duration = Duration::from_millis(100);

/// How often a run plans again because the state changed, before it reports that nothing is due.
const MOST_PLANS: usize = 200;

pub(crate) async fn acquire<DB: Backend>(
    shared: &Arc<Shared<DB>>,
    job: &Prepared,
) -> Result<Holding, NotStarted> {
    let (name, settings) = (&job.name, job.settings);
    let mut waiting = Waiting::new(settings.wait);
    let mut tries = Tries::new(&shared.keeper, job);
    let (mut completions, mut plans) = (Vec::new(), 0);
    let mut failing_since = None;
    let mut takeover = Takeover::new(shared, job);
    loop {
        if shared.stopping.has_begun() {
            if let Some(takeover) = takeover.filter(Takeover::is_pending) {
                takeover.warn_of_shutdown();
            }
            // A loop that begins one run after another would otherwise never let go of its thread.
            yield_now().await;
            return Err(shutting_down(name));
        }
        // After a lost answer, the token from before that try: a higher one that was seen since may
        // be this run's own.
        let token_before =
            tries.token_before_lost.unwrap_or_else(|| shared.seen.highest_token(name));
        let superseded = match &mut takeover {
            Some(takeover) => takeover.record().await,
            None => Ok(None),
        };
        let skipped = match superseded {
            Ok(None) => plan(shared, job, &mut tries, &completions, plans > 0).await,
            superseded => superseded.map(|it| it.map(Acquired::Superseded)),
        };
        let answer = match skipped.transpose() {
            Some(skipped) => skipped.map_err(|error| error.of_lease(name)),
            None => {
                tries.is_pending = true;
                let answer = try_acquire(shared, &tries, token_before, job).await;
                tries.is_pending = answer
                    .as_ref()
                    .is_err_and(|error| !is_unavailable::<DB>(error) && !is_closed(error));
                answer
            }
        };
        let pause = match answer {
            Ok(Acquired::Superseded(superseded)) => {
                debug!(target: TARGET, "{superseded}");
                return Err(RunError::Superseded(superseded));
            }
            Ok(Acquired::OtherGeneration) => continue,
            Ok(Acquired::Outdated { holding, completion }) => {
                if let Some(holding) = holding {
                    let _ = timeout(RUN_RELEASE_LIMIT, holding.release()).await;
                }
                completions.extend(completion);
                (tries, plans) = (Tries::new(&shared.keeper, job), plans + 1);
                // A request may have been withdrawn.
                if plans < MOST_PLANS && job.request.is_none() {
                    continue;
                }
                let (lease, due_in) = (name.clone(), Some(Duration::ZERO));
                return Err(RunError::NotDue(NotDue { lease, due_in, is_given_up: false }));
            }
            Ok(Acquired::NotDue(not_due)) => {
                if let Some(takeover) = takeover.filter(Takeover::is_pending) {
                    takeover.settle().await;
                }
                return Err(RunError::NotDue(not_due));
            }
            Ok(Acquired::Ours { holding, .. }) => {
                // From here on the term releases the lease, also after a lost answer.
                tries.token_before_lost = None;
                let token = holding.term().id.token;
                shared.seen.note_token(name, token.get());
                if shared.seen.is_outdated(&holding.term().id) {
                    holding.term().lose(Loss::Outdated);
                }
                if !shared.stopping.has_begun() {
                    return Ok(holding);
                }
                let _ = timeout(RUN_RELEASE_LIMIT, holding.release()).await;
                return Err(shutting_down(name));
            }
            Ok(Acquired::SetBack { next }) => {
                return Err(RunError::Fence(token_set_back(name, next, token_before)));
            }
            Ok(Acquired::Done { done, is_ours }) => {
                // An earlier try without an answer has acquired the lease.
                tries.is_pending |= is_ours;
                if let Some(takeover) = takeover.filter(Takeover::is_pending) {
                    takeover.settle().await;
                }
                debug!(target: TARGET, "{done}");
                return Err(RunError::Done(done));
            }
            Ok(Acquired::Paused(reason)) => {
                debug!(target: TARGET, lease = %name, reason, "not started: the lease is paused");
                return Err(paused(name, &reason));
            }
            Ok(Acquired::Others { contended, asked }) => {
                failing_since = None;
                let Contended { fence_token: token, holder, .. } = &contended;
                if *token < token_before {
                    let message = "the holder's fencing token is below one seen earlier; if the \
                                   lease table was restored, call `raise_floor`";
                    warn!(
                        target: TARGET,
                        lease = %name, token, before = token_before, holder, "{message}"
                    );
                }
                shared.seen.note_token(name, *token);
                tries.token_before_lost = tries.token_before_lost.map(|before| before.max(*token));
                if let Some(takeover) = takeover.as_mut().filter(|it| it.is_pending()) {
                    takeover.delay(contended, asked).map_err(RunError::Fence)?
                } else if let Some(pause) = waiting.pause(&contended, asked) {
                    pause
                } else {
                    debug!(target: TARGET, lease = %name, holder, "lease contended");
                    return Err(RunError::Contended(contended));
                }
            }
            Err(error) => {
                let is_lost = is_lost_answer::<DB>(&error);
                if is_lost {
                    tries.token_before_lost.get_or_insert(token_before);
                }
                let is_first = failing_since.is_none();
                let failing = failing_since.get_or_insert_with(Instant::now).elapsed();
                let left = takeover.as_ref().map(|takeover| takeover.left_after(&error));
                let left = waiting.left().max(left.unwrap_or_default());
                let pause = match is_lost {
                    true if failing < LOST_ACQUIRE_LIMIT => LOST_ACQUIRE_PAUSE,
                    _ if !left.is_zero() && (is_lost || is_unavailable::<DB>(&error)) => {
                        WAITING_INTERVAL.min(left)
                    }
                    _ => return Err(RunError::Fence(error)),
                };
                if is_first {
                    warn!(
                        target: TARGET,
                        lease = %name, %error, "the lease could not be acquired; retrying"
                    );
                }
                jittered(pause)
            }
        };
        let _ = timeout(pause, shared.stopping.begun()).await;
    }
}

/// Nothing was acquired, and the holder is unknown: others had the file or the row locked for the
/// whole time, or no connection was free.
fn is_unavailable<DB: Backend>(error: &Error) -> bool {
    is_contention::<DB>(error) || matches!(error.as_sqlx(), Some(sqlx::Error::PoolTimedOut))
}

/// The service has closed the pool: nothing was asked.
fn is_closed(error: &Error) -> bool {
    matches!(error.as_sqlx(), Some(sqlx::Error::PoolClosed))
}

fn shutting_down<E>(lease: &LeaseName) -> RunError<E> {
    let message = "the fence is shutting down, so the job was not started";
    RunError::ShuttingDown(Error::new(ErrorKind::ShuttingDown, message).of_lease(lease))
}

fn paused<E>(lease: &LeaseName, reason: &str) -> RunError<E> {
    let message = format!("paused, so the job was not started: {reason}");
    RunError::Paused(Error::new(ErrorKind::Paused, message).of_lease(lease))
}

fn token_set_back(lease: &LeaseName, token: i64, before: i64) -> Error {
    let message = format!(
        "the job was not started: this process has seen token {before} before, so the lease table \
         was restored or emptied. Call `raise_floor` with the highest token in your own rows, and \
         at least {before}"
    );
    Error::new(ErrorKind::TokenSetBack, message).of_lease(lease).with_token(token)
}
