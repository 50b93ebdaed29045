//! Polls for triggers, reruns and retries, and carries them out.

use std::{sync::Arc, time::Duration};

use tokio::time::Instant;
use tracing::warn;

use super::{TARGET, source::Factory};
use crate::{
    backend::{
        Backend, optional,
        requests::{self, Context, Cursor},
        state,
        transitions::{self, Closing},
    },
    error::Error,
    keeper::Holding,
    model::{pauses::Pauses, status_names::RequestKind},
    plan::{
        Plan, Step,
        amend::Amendment,
        request::{Request, Verdict},
        snapshot::{Snapshot, StateKey},
    },
    run::{
        CountedRun,
        acquire::acquire,
        batch::{Startable, acquire_batch, can_batch},
        error::{NotDue, NotStarted, RunError},
        prepared::Prepared,
        tracking,
    },
    state::shared::Shared,
};

pub(super) struct Polled {
    /// The database's clock, which was at least this at `received`.
    pub(super) now: i64,
    pub(super) received: Instant,
    pub(super) pauses: Pauses,
    pub(super) requests: Vec<Request>,
    /// What others have retired, rejected, set back or retried, if the poll has looked for that.
    pub(super) changed: Option<Vec<StateKey>>,
}

/// What one try has come to.
pub(super) enum Tried {
    /// It has run, or another replica has finished it.
    Advanced,
    /// With the time until the next try, if that is known.
    Again(Option<Duration>),
    Contended,
    Paused,
}

/// Without a cursor, it first checks the scheduler's tables.
pub(super) async fn poll<DB: Backend>(
    shared: Arc<Shared<DB>>,
    cursor: Option<Cursor>,
    retired_since: Option<i64>,
) -> Result<Polled, Error> {
    let failed = "the scheduler could not poll";
    if shared.pool.is_closed() {
        return Err(Error::database(failed, sqlx::Error::PoolClosed));
    }
    if cursor.is_none() {
        tracking::require(&shared, optional::STATE).await?;
        tracking::require(&shared, optional::REQUESTS).await?;
    }
    let polled = shared.ask(failed, cursor.unwrap_or_default(), |link, cursor| {
        Box::pin(requests::poll(link, cursor))
    });
    let (now, pauses, requests) = polled.await?;
    let mut polled = Polled { now, received: Instant::now(), pauses, requests, changed: None };
    if let Some(since) = retired_since {
        let changed =
            shared.ask(failed, since, |link, since| Box::pin(state::changed(link, *since)));
        polled.changed = Some(changed.await?);
    }
    Ok(polled)
}

/// Makes one attempt.
pub(super) async fn carry_out<DB: Backend>(
    shared: Arc<Shared<DB>>,
    factory: Factory<'_, DB>,
    request: Request,
    is_spawned: bool,
) -> Result<Tried, Error> {
    let _counted = CountedRun::new(shared.clone());
    let (mut job, body) = factory.make(&shared)?;
    let Some(Context { schedule, attempts, owed }) = context(&shared, &request).await? else {
        return Ok(Tried::Advanced);
    };
    let is_retry = request.kind == RequestKind::Retry;
    let own = owed.into_iter().filter(|it| is_retry || it.0 == *request.job).map(|it| it.1);
    job.request = match request.judge(&job.policy, &schedule, &Vec::from_iter(own))? {
        Verdict::Run(occurrence) => Some((request.clone(), occurrence)),
        Verdict::Wait => return Ok(Tried::Again(None)),
        Verdict::Cancel(why) => return cancel(&shared, &request, why).await,
    };
    if attempts.lease.as_ref().is_some_and(|lease| lease.is_paused) {
        return Ok(Tried::Paused);
    }
    let closing = match acquire_as_read(&shared, &job, attempts).await {
        Ok(holding) => {
            body(holding, is_spawned).await;
            return Ok(Tried::Advanced);
        }
        Err(RunError::Done(_)) => Closing::Done,
        Err(RunError::NotDue(NotDue { is_given_up: true, .. })) => {
            let state = read(&shared, request.state_key()).await?.state.unwrap_or_default();
            if state.is_dismissed() {
                return cancel(&shared, &request, "an operator has dismissed it").await;
            }
            Closing::GivenUp(state.into())
        }
        Err(RunError::NotDue(not_due)) => return Ok(Tried::Again(not_due.due_in)),
        Err(RunError::Contended(_)) => return Ok(Tried::Contended),
        Err(RunError::Paused(_)) => return Ok(Tried::Paused),
        Err(RunError::Fence(error)) => return Err(error),
        Err(_) => return Ok(Tried::Again(None)),
    };
    shared.write(NOT_DELETED, transitions::close_request(&request, closing)).await?;
    Ok(Tried::Advanced)
}

/// Saves a second read if the lease is free and the request is due.
async fn acquire_as_read<DB: Backend>(
    shared: &Arc<Shared<DB>>,
    job: &Prepared,
    read: Snapshot,
) -> Result<Holding, NotStarted> {
    if let Some(lease) = read.lease.as_ref().filter(|lease| can_batch(shared, job, lease))
        && !shared.stopping.has_begun()
        && let Ok(Plan { step: Step::Start { attempt, occurrence }, update, .. }) = job.plan(&read)
    {
        let attempt = job.attempt(&read, update, attempt, occurrence).into();
        let wanted = [Startable { job: job.clone(), attempt, token: lease.token }];
        // After an error, the full acquire retries and explains it.
        let held = acquire_batch(shared, wanted.into()).await.unwrap_or_default();
        if let Some(holding) = held.into_iter().flatten().find(|_| !shared.stopping.has_begun()) {
            return Ok(holding);
        }
    }
    acquire(shared, job).await
}

/// First takes the key out of any range, because a success closes only a row of its own. `None` if
/// the request is no longer pending, or others keep changing the range.
async fn context<DB: Backend>(
    shared: &Shared<DB>,
    request: &Request,
) -> Result<Option<Context>, Error> {
    let (key, mut other) = (&request.work_key, None::<(StateKey, String)>);
    for _ in 0..SEPARATIONS {
        let found =
            shared.ask(NOT_READ, request.clone(), |link, it| Box::pin(requests::context(link, it)));
        let Some(found) = found.await? else { break };
        let mut ranges = found.owed.iter().filter(|(_, it)| it.count > 1);
        let Some((job, range)) = ranges.find(|(_, it)| it.period_of(key).is_some()) else {
            return Ok(Some(found));
        };
        // The revision must have been read before the range.
        let row = StateKey::schedule(&request.lease, &job.as_str().into());
        let revision = match other.take().filter(|it| it.0 == row) {
            Some((_, revision)) => revision,
            None if row.job == request.job => found.schedule.revision(),
            None => {
                other = Some((row.clone(), read(shared, row).await?.revision()));
                continue;
            }
        };
        let separate = Amendment::Separate(revision, range.clone(), key.to_string());
        tracking::amend(shared, &[(row, separate)]).await?;
    }
    Ok(None)
}

/// Enough for a key that is in ranges under several names of a job.
const SEPARATIONS: usize = 8;
const NOT_READ: &str = "the job's unfinished work could not be read";
const NOT_DELETED: &str = "a finished request could not be deleted";

/// Deletes a request that cannot run, unless it is running.
pub(super) async fn cancel<DB: Backend>(
    shared: &Shared<DB>,
    request: &Request,
    cause: &str,
) -> Result<Tried, Error> {
    if !read(shared, request.state_key()).await?.is_running() {
        let why = format!("the request is cancelled: {cause}");
        let closing = Closing::Cancelled(&why, &shared.holder, shared.history);
        shared.write(NOT_DELETED, transitions::close_request(request, closing)).await?;
        let Request { id, lease, job, work_key, .. } = request;
        warn!(target: TARGET, %lease, job = &**job, work_key = &**work_key, request = id, "{why}");
        return Ok(Tried::Advanced);
    }
    Ok(Tried::Again(None))
}

async fn read<DB: Backend>(shared: &Shared<DB>, key: StateKey) -> Result<Snapshot, Error> {
    Ok(tracking::read(shared, [key].into()).await?.pop().unwrap_or_default())
}
