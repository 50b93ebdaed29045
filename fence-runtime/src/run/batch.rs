//! Acquires the leases of many planned jobs in one round trip.

use std::sync::Arc;

use tokio::time::Instant;

use super::{CountedRun, prepared::Prepared, try_acquire::announce};
use crate::{
    backend::{Backend, Claim, Identity, Wanted, transitions::acquire_all},
    error::Error,
    keeper::{Holding, held_lease::Term},
    model::{
        lease::{FenceToken, OwnerToken},
        work::PieceOfWork,
    },
    plan::attempt::Attempt,
    state::shared::{Shared, is_lost_answer},
};

/// A job whose lease was released with `token` when `attempt` was planned.
pub(crate) struct Startable {
    pub(crate) job: Prepared,
    pub(crate) attempt: Arc<Attempt>,
    pub(crate) token: i64,
}

/// The jobs must have different leases. `None`: another run came first, or the plan is outdated.
/// If dropped, it continues in the background and releases what it acquires.
pub(crate) async fn acquire_batch<DB: Backend>(
    shared: &Arc<Shared<DB>>,
    jobs: Arc<[Startable]>,
) -> Result<Vec<Option<Holding>>, Error> {
    let _counted = CountedRun::new(shared.clone());
    let want = |Startable { job, attempt, token }: &Startable| {
        let (name, attempt) = (job.name.clone(), Some(attempt.clone()));
        let claim = Claim { name, owner: OwnerToken::fresh(), token: None, attempt };
        Wanted { claim, token: *token, ttl: job.settings.ttl }
    };
    let wanted: Arc<[Wanted]> = jobs.iter().map(want).collect();
    let about = (shared.clone(), jobs.clone(), wanted.clone());
    let failed = "the leases could not be acquired";
    let held = shared.ask_once(failed, about, |conn, tables, (shared, jobs, wanted)| {
        Box::pin(async move {
            let sent = Instant::now();
            let mut held: Vec<Option<Holding>> = jobs.iter().map(|_| None).collect();
            for counted in acquire_all::<DB::Protocol>(conn, tables, wanted, &shared.holder).await?
            {
                let Some(Startable { job, attempt, .. }) = jobs.get(counted.place) else {
                    continue;
                };
                let Ok(token) = FenceToken::from_database(counted.token) else { continue };
                let kept = job.query(Some(attempt)).and_then(|query| query.kept);
                let id = Identity {
                    name: job.name.clone(),
                    owner: wanted[counted.place].claim.owner,
                    token,
                    work: attempt.done_key.clone().map(|key| PieceOfWork { key, kept }),
                    attempt: Some(attempt.clone()),
                };
                let mut term = Term::new(id, job.settings, job.path, sent, counted.remaining);
                term.info = job.info(Some(attempt), counted.attempt, attempt.done_key.clone());
                shared.seen.note_token(&job.name, counted.token);
                // Dropping it releases the lease of an outdated plan.
                let holding = Holding::new(term, shared.keeper.clone());
                held[counted.place] = counted.attempt.map(|_| holding);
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
