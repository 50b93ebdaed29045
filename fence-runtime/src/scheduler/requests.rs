//! Polls for triggers and reruns, and carries them out.

use std::{sync::Arc, time::Duration};

use tokio::time::Instant;

use super::source::Factory;
use crate::{
    backend::{Backend, optional, requests, transitions},
    error::Error,
    plan::request::Request,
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
}

impl Polled {
    /// Where the next poll continues, so that the requests of other services hide none of ours.
    pub(super) fn cursor(&self) -> String {
        let last = self.requests.iter().map(|request| &request.id).max();
        last.filter(|_| self.requests.len() == requests::REQUESTS_READ).cloned().unwrap_or_default()
    }
}

/// Without a cursor, it first checks the scheduler's tables.
pub(super) async fn poll<DB: Backend>(
    shared: Arc<Shared<DB>>,
    cursor: Option<String>,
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
    Ok(Polled { now, received: Instant::now(), requests })
}

/// Makes one attempt. Returns the time until the next one, if that is known.
pub(super) async fn carry_out<DB: Backend>(
    shared: Arc<Shared<DB>>,
    factory: Factory<'_, DB>,
    mut request: Request,
) -> Result<Option<Duration>, Error> {
    let _counted = CountedRun::new(shared.clone());
    let (mut job, body) = factory.make(&shared)?;
    let schedule = tracking::read(&shared, [job.state_key()].into()).await?;
    if let Some(snapshot) = schedule.first()
        && !request.align(snapshot, &job.plan(snapshot)?)
    {
        return Ok(None);
    }
    if request.previous_key.is_none() && shared.history.is_some() {
        let key = shared.ask("the history could not be read", request.clone(), |link, it| {
            Box::pin(requests::previous_key(link, it))
        });
        request.previous_key = key.await?;
    }
    job.request = Some(request.clone());
    let is_given_up = match acquire(&shared, &job).await {
        Ok(holding) => {
            body(holding).await;
            return Ok(Some(Duration::ZERO));
        }
        Err(RunError::Done(_)) => false,
        Err(RunError::NotDue(NotDue { is_given_up: true, .. })) => true,
        Err(RunError::NotDue(not_due)) => return Ok(not_due.due_in),
        Err(RunError::Fence(error)) => return Err(error),
        Err(_) => return Ok(None),
    };
    let failed = "a finished request could not be deleted";
    shared.write(failed, transitions::close_request(&request, is_given_up)).await.map(|()| None)
}
