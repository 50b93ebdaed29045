//! Acquires the leases of many planned jobs in one round trip.

use std::sync::Arc;

use tokio::time::Instant;

use super::{CountedRun, prepared::Prepared, try_acquire::announce};
use crate::{
    backend::{Backend, Claim, Identity, Wanted, leases::take_all},
    error::Error,
    keeper::{Holding, held_lease::Term},
    model::{
        lease::{FenceToken, OwnerToken},
        work::{Key, PieceOfWork, WorkQuery},
    },
    plan::{attempt::Attempt, snapshot::LeaseState},
    state::shared::{Shared, is_lost_answer},
};

/// A job whose lease was released with `token` when `attempt` was planned.
pub(crate) struct Startable {
    pub(crate) job: Prepared,
    pub(crate) attempt: Arc<Attempt>,
    pub(crate) token: i64,
}

/// Whether [`acquire_batch`] can take the lease. It knows no takeovers, generations or floors.
pub(crate) fn can_batch<DB: Backend>(
    shared: &Shared<DB>,
    job: &Prepared,
    lease: &LeaseState,
) -> bool {
    lease.is_released()
        && job.settings.generation.is_none()
        && lease.token >= shared.seen.highest_token(&job.name)
}

/// The jobs must have different leases. `None`: another run came first, or the plan is outdated.
/// If dropped, it continues in the background and releases what it acquires.
pub(crate) async fn acquire_batch<DB: Backend>(
    shared: &Arc<Shared<DB>>,
    jobs: Arc<[Startable]>,
) -> Result<Vec<Option<Holding>>, Error> {
    // The query has a clone, so that a shutdown waits for it even if this future is dropped.
    let counted = Arc::new(CountedRun::new(shared.clone()));
    let want = |Startable { job, attempt, token }: &Startable| {
        let (name, valid) = (job.name.clone(), attempt.valid.clone());
        let claim = Claim { name, owner: OwnerToken::fresh(), attempt: Some(attempt.clone()) };
        Wanted { claim, job: job.policy.job.clone(), token: *token, valid, ttl: job.settings.ttl }
    };
    let wanted: Arc<[Wanted]> = jobs.iter().map(want).collect();
    let about = (shared.clone(), jobs.clone(), wanted.clone(), counted.clone());
    let failed = "the leases could not be acquired";
    let held = shared.ask_once(failed, about, |link, (shared, jobs, wanted, _)| {
        Box::pin(async move {
            let sent = Instant::now();
            let mut held: Vec<Option<Holding>> = jobs.iter().map(|_| None).collect();
            for (at, is_started) in take_all(link, wanted, &shared.holder).await? {
                let Startable { job, attempt, token } = &jobs[at];
                let Ok(token) = FenceToken::from_database(token + 1) else { continue };
                let work = job.query(Some(attempt)).and_then(|WorkQuery { key, kept }| match key {
                    Key::Named(key) => Some(PieceOfWork { key, kept }),
                    Key::Period { .. } => None,
                });
                let id = Identity {
                    name: job.name.clone(),
                    owner: wanted[at].claim.owner,
                    token,
                    work,
                    attempt: Some(attempt.clone()),
                    late: Arc::default(),
                };
                let mut term = Term::new(id, job.settings, job.path, sent, job.settings.ttl);
                term.info = job.info(Some(attempt), Some(attempt.row().attempts), None);
                term.reporting = job.reporting.clone();
                shared.seen.note_token(&job.name, token.get());
                // Dropping it releases the lease of an outdated plan.
                let holding = Holding::new(term, shared.keeper.clone());
                held[at] = is_started.then_some(holding);
            }
            Ok(held)
        })
    });
    let held = held.await.inspect_err(|error| {
        if is_lost_answer::<DB>(error) {
            for (wanted, startable) in wanted.iter().zip(&*jobs) {
                shared.keeper.release_late(wanted.claim.clone(), startable.job.settings);
            }
        }
    })?;
    held.iter().flatten().for_each(|holding| announce(holding.term()));
    Ok(held)
}
