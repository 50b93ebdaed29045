//! Marks the work of a run as done, and deletes old marks.

use std::{convert::Infallible, sync::Arc, time::Duration};

use tokio::time::{Instant, timeout};

use crate::{
    backend::{Backend, done, steps},
    error::ErrorKind,
    keeper::{
        held_lease::{Ended, Term, TrackedTx},
        loss::Loss,
    },
    limits::jittered,
    prune,
    run::{error::RunError, prepared::Prepared},
    state::shared::Shared,
    telemetry,
    tx::admission::why_refused,
};

/// How long a run tries to mark its work as done.
const MARK_LIMIT: Duration = Duration::from_secs(30);
const MARK_PAUSE: Duration = Duration::from_millis(100);

/// Success is a write too: where the job's last transaction has not marked its work as done, the
/// run does so, and has succeeded only with the mark. Whoever has lost the lease hears of it here:
/// another run does the work again.
pub(crate) async fn mark_done<DB: Backend>(
    shared: &Shared<DB>,
    term: &Arc<Term>,
) -> Result<(), RunError<Infallible>> {
    let id = &term.id;
    if id.work.is_none() || term.is_completed() {
        return Ok(());
    }
    if shared.seen.is_superseded(term) {
        return Err(lost(shared, term).await);
    }
    // The record's commit releases the lease, which a renewal must not mistake for a loss.
    let mut tracked = TrackedTx::beginning(term.clone());
    tracked.completing();
    let begun = Instant::now();
    loop {
        let failed = "the job returned Ok, but whether its work is marked as done is unknown, so \
                      another run may repeat it";
        match shared.ask(failed, id.clone(), |link, id| Box::pin(done::record(link, id))).await {
            Ok(true) => {
                tracked.ended(Ended::committed());
                return Ok(());
            }
            Ok(false) => return Err(lost(shared, term).await),
            // The lease is renewed meanwhile, as soon as the database can be reached again.
            Err(error) => {
                let pause = timeout(jittered(MARK_PAUSE), shared.stopping.over());
                if begun.elapsed() >= MARK_LIMIT || pause.await.is_ok() {
                    telemetry::unknown_commit(&term.info.job);
                    let error = id.named_in(error.of_kind(ErrorKind::Unknown));
                    return Err(RunError::Unknown { error, job: None });
                }
            }
        }
    }
}

/// Lets the completion report unused records, even if the job calls no step and so reads none.
pub(crate) async fn read_step_names<DB: Backend>(shared: &Shared<DB>, term: &Term) {
    let id = &term.id;
    let failed = "the job's steps could not be read";
    match shared.ask(failed, id.clone(), |link, id| Box::pin(steps::names(link, id))).await {
        Ok(names) => id.late.unused_steps.names().extend(names),
        Err(error) => tracing::warn!(lease = %id.name, %error, "unused steps may go unreported"),
    }
}

async fn lost<DB: Backend>(shared: &Shared<DB>, term: &Term) -> RunError<Infallible> {
    let loss = why_refused(shared, &term.id).await.or_else(|| shared.seen.earlier_loss(term));
    let consequence = "; the job returned Ok, but this run has not marked its work as done, so \
                       another run repeats it. Make the last write with `ctx.complete` to commit \
                       both together";
    let loss = loss.unwrap_or(Loss::Unconfirmed(None));
    let error = loss.error(&term.id, consequence);
    telemetry::stale_write(&term.info.job);
    term.count_loss(&loss);
    RunError::Lost { error, job: None, last: term.last().map(|last| last.outcome) }
}

/// Prunes the lease's completion records after a run, or after finding its work done.
pub(crate) async fn prune_records<DB: Backend>(shared: &Shared<DB>, job: &Prepared, has_run: bool) {
    let is_due = match job.policy.schedule {
        Some(_) => has_run && !shared.pruning.is_long_lived(),
        None => job.work.as_ref().is_some_and(|work| work.kept.is_some()),
    };
    if is_due {
        prune::lease(shared, &job.name).await;
    }
}
