//! Polls for triggers and reruns, and carries them out.

use std::{sync::Arc, time::Duration};

use tokio::time::Instant;
use tracing::warn;

use super::{TARGET, source::Factory};
use crate::{
    backend::{
        Backend, optional, requests, state,
        transitions::{self, Closing},
        unfinished,
    },
    error::Error,
    plan::{
        amend::Amendment,
        request::{Request, Verdict},
        snapshot::{Snapshot, StateKey},
        unfinished::Owed,
    },
    run::{
        CountedRun,
        acquire::acquire,
        error::{NotDue, RunError},
        tracking,
    },
    state::shared::Shared,
};

pub(super) struct Polled {
    /// The database's clock, which was at least this at `received`.
    pub(super) now: i64,
    pub(super) received: Instant,
    pub(super) requests: Vec<Request>,
    /// The leases and names of jobs that were retired lately, if the poll has looked for them.
    pub(super) retired: Option<Vec<(String, String)>>,
}

impl Polled {
    /// Where the next poll continues, so that the requests of other services hide none of ours.
    pub(super) fn cursor(&self) -> String {
        let last = self.requests.iter().map(|request| &request.id).max();
        last.filter(|_| self.requests.len() == requests::REQUESTS_READ).cloned().unwrap_or_default()
    }
}

/// What one try has come to.
pub(super) enum Tried {
    /// With the time until the next try, if that is known.
    Again(Option<Duration>),
    Contended,
}

/// Without a cursor, it first checks the scheduler's tables.
pub(super) async fn poll<DB: Backend>(
    shared: Arc<Shared<DB>>,
    cursor: Option<String>,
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
    let (now, requests) = polled.await?;
    let mut polled = Polled { now, received: Instant::now(), requests, retired: None };
    if let Some(since) = retired_since {
        let retired =
            shared.ask(failed, since, |link, since| Box::pin(state::retired(link, *since)));
        polled.retired = Some(retired.await?);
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
    let (schedule, key) = (job.state_key(), &request.work_key);
    let found = shared
        .ask(NOT_READ, [schedule.clone()], |link, job| Box::pin(state::read_lease(link, job)));
    // A renamed job keeps its list under the old name.
    for (other, _) in found.await?.into_iter().flat_map(|(_, others)| others) {
        if separate(&shared, StateKey::schedule(&request.lease, &other), key).await?.is_none() {
            return Ok(Tried::Again(Some(Duration::ZERO)));
        }
    }
    let Some((snapshot, owed)) = separate(&shared, schedule, key).await? else {
        return Ok(Tried::Again(Some(Duration::ZERO)));
    };
    job.request = match request.judge(&job.policy, &snapshot, &owed)? {
        Verdict::Run(occurrence) => Some((request.clone(), occurrence)),
        Verdict::Wait => return Ok(Tried::Again(None)),
        Verdict::Cancel(why) => return cancel(&shared, &request, why).await,
    };
    let closing = match acquire(&shared, &job).await {
        Ok(holding) => {
            body(holding, is_spawned).await;
            return Ok(Tried::Again(Some(Duration::ZERO)));
        }
        Err(RunError::Done(_)) => Closing::Done,
        Err(RunError::NotDue(NotDue { is_given_up: true, .. })) => {
            let state = read(&shared, request.state_key()).await?.state;
            Closing::GivenUp(state.unwrap_or_default().into())
        }
        Err(RunError::NotDue(not_due)) => return Ok(Tried::Again(not_due.due_in)),
        Err(RunError::Contended(_)) => return Ok(Tried::Contended),
        Err(RunError::Fence(error)) => return Err(error),
        Err(_) => return Ok(Tried::Again(None)),
    };
    shared.write(NOT_DELETED, transitions::close_request(&request, closing)).await?;
    Ok(Tried::Again(None))
}

/// Takes a key out of the job's range, because a success closes only a row of its own. Returns what
/// it has read, or `None` if the state has changed meanwhile.
async fn separate<DB: Backend>(
    shared: &Shared<DB>,
    job: StateKey,
    key: &Arc<str>,
) -> Result<Option<(Snapshot, Vec<Owed>)>, Error> {
    let snapshot = read(shared, job.clone()).await?;
    let owed = shared.ask(NOT_READ, (job.clone(), key.clone()), |link, (job, key)| {
        Box::pin(unfinished::read(link, job, key))
    });
    let owed = owed.await?;
    if let Some(range) = owed.iter().find(|it| it.count > 1 && it.period_of(key).is_some()) {
        let separate = Amendment::Separate(snapshot.revision(), range.clone(), key.to_string());
        if tracking::amend(shared, &[(job, separate)]).await? != [true] {
            return Ok(None);
        }
    }
    Ok(Some((snapshot, owed)))
}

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
    }
    Ok(Tried::Again(None))
}

async fn read<DB: Backend>(shared: &Shared<DB>, key: StateKey) -> Result<Snapshot, Error> {
    Ok(tracking::read(shared, [key].into()).await?.pop().unwrap_or_default())
}
