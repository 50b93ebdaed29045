//! Polls for triggers, reruns and retries, and carries them out.

use std::{sync::Arc, time::Duration};

use tokio::time::Instant;

use super::source::Factory;
use crate::{
    backend::{
        Backend,
        requests::{self, Cursor},
    },
    error::Error,
    model::{lease::LeaseName, pauses::Pauses},
    plan::{
        Idle, Plan, Step,
        request::{self, Request},
        snapshot::Target,
    },
    run::{
        CountedRun,
        acquire::{
            acquire,
            batch::{Startable, acquire_batch, can_batch},
        },
        error::RunError,
        tracking::{decide, plan_and_save},
    },
    state::shared::Shared,
    telemetry::reporting::Reporting,
};

pub(super) struct Polled {
    /// The database's clock, which was at least this at `received`.
    pub(super) now: i64,
    pub(super) received: Instant,
    pub(super) pauses: Pauses,
    pub(super) requests: Vec<Request>,
    /// The jobs that others have retired, rejected or set back, if the poll has looked for them.
    pub(super) changed: Option<Vec<(LeaseName, String)>>,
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
        Box::pin(shared.check_work_tables()).await?;
    }
    let sent = Instant::now();
    let polled = shared.ask(failed, cursor.unwrap_or_default(), |link, cursor| {
        Box::pin(requests::poll(link, cursor))
    });
    let (now, pauses, requests) = polled.await?;
    shared.keeper.note_pauses(&pauses, sent);
    let mut polled = Polled { now, received: Instant::now(), pauses, requests, changed: None };
    if let Some(since) = retired_since {
        let changed =
            shared.ask(failed, since, |link, since| Box::pin(requests::changed(link, *since)));
        polled.changed = Some(changed.await?);
    }
    Ok(polled)
}

/// Makes one attempt.
pub(super) async fn carry_out<DB: Backend>(
    shared: Arc<Shared<DB>>,
    factory: Factory<'_, DB>,
    request: Request,
    (reporting, pass_start): (Reporting, Option<i64>),
    is_spawned: bool,
) -> Result<Tried, Error> {
    let _counted = CountedRun::new(shared.clone());
    let (mut job, body) = factory.make(&shared, &reporting)?;
    (job.request, job.pass_start) = (Some(request), pass_start);
    let Some((snapshot, Plan { step, changes })) = decide(&shared, &[&job], &[]).await?.pop()
    else {
        return Ok(Tried::Again(None));
    };
    let mut held = None;
    match (step, snapshot.lease.as_ref().filter(|lease| can_batch(&shared, &job, lease))) {
        // Saves a second read. After an error, the full acquire retries and explains it.
        (Step::Start(start), Some(lease)) if !shared.stopping.has_begun() => {
            let attempt = job.attempt(*start, changes, &snapshot);
            let wanted = [Startable { job: job.clone(), attempt, token: lease.token }];
            held = acquire_batch(&shared, wanted.into()).await.unwrap_or_default().pop().flatten();
        }
        (Step::Start(_) | Step::Confirm, _) => {}
        (Step::Again | Step::ReadDetails | Step::Wait { why: Idle::GivenUp, .. }, _) => {
            return Ok(Tried::Advanced);
        }
        (Step::Wait { until, .. }, _) => {
            return Ok(Tried::Again(
                until.map(|at| Duration::from_micros(at.abs_diff(snapshot.now))),
            ));
        }
        (Step::Paused { .. }, _) => return Ok(Tried::Paused),
        (Step::Fail(error) | Step::NameInUse(error), _) => return Err(error),
    }
    let holding = match held.filter(|_| !shared.stopping.has_begun()) {
        Some(holding) => Ok(holding),
        None => acquire(&shared, &job).await,
    };
    Ok(match holding {
        Ok(holding) => {
            body(holding, is_spawned).await;
            Tried::Advanced
        }
        Err(RunError::Done(_)) => Tried::Advanced,
        Err(RunError::NotDue(not_due)) => Tried::Again(not_due.due_in),
        Err(RunError::Contended(_)) => Tried::Contended,
        Err(RunError::Paused(_)) => Tried::Paused,
        Err(RunError::Fence(error)) => return Err(error),
        Err(_) => Tried::Again(None),
    })
}

/// Ends a request that cannot run, unless it is running.
pub(super) async fn cancel<DB: Backend>(
    shared: &Shared<DB>,
    it: &Request,
    cause: &str,
) -> Result<(), Error> {
    let target = [Target::new(&it.lease, &it.job, Some(&it.work_key))].into();
    plan_and_save(
        shared,
        target,
        &|_, snapshot| request::cancel(snapshot, &it.id, cause),
        &Reporting::default(),
    )
    .await
    .map(drop)
}
