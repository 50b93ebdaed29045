//! Marks the work of a run as done, and deletes old marks.

use std::{sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use tokio::time::{Instant, timeout};

use crate::{
    base::{
        error::{Error, ErrorKind},
        limits::jittered,
    },
    db::done,
    lease::{
        run_state::{JobEnd, Progress, Stage, TxEnd, loss::Loss},
        state::{active_run::Run, shared::FenceState, ticket::Ticket},
        tx::admission::why_refused,
    },
    work::{job_spec::JobSpec, prune, run_work::RunWork, sql::steps},
};

/// How long a run retries the write of its completion record.
const RECORD_DONE_TIMEOUT: Duration = Duration::from_secs(30);
const RECORD_DONE_RETRY_DELAY: Duration = Duration::from_millis(100);

/// Writes the completion record, unless the job's last transaction has done so. The run succeeds
/// only with that record. A run that has lost its lease gets an error here, and another run repeats
/// the work.
pub(super) async fn record_done(
    shared: &FenceState,
    run: &Arc<Run>,
) -> Result<(), (JobEnd, Error)> {
    let id = &run.id;
    if id.work.is_none() || run.lease.is_released() {
        return Ok(());
    }
    // The record's commit releases the lease, which a renewal must not mistake for a loss.
    let mut ticket = Ticket::new(run, Stage::Completing);
    if shared.seen.is_superseded(run) {
        return Err(lost(shared, ticket).await);
    }
    let begun = Instant::now();
    loop {
        let failed = "the job returned Ok, but whether its work is marked as done is unknown, so \
                      another run may repeat it";
        match shared
            .run_query(failed, id.clone(), |link, id| Box::pin(done::record(link, id)))
            .await
        {
            Ok(true) => {
                ticket.end(TxEnd::Committed(Progress::Completed));
                return Ok(());
            }
            Ok(false) => return Err(lost(shared, ticket).await),
            // The lease is renewed meanwhile, as soon as the database can be reached again.
            Err(error) => {
                let delay = timeout(jittered(RECORD_DONE_RETRY_DELAY), shared.stopping.over());
                if begun.elapsed() >= RECORD_DONE_TIMEOUT || delay.await.is_ok() {
                    ticket.end(TxEnd::Unknown(failed.into()));
                    let error = id.named_in(error.of_kind(ErrorKind::Unknown));
                    return Err((JobEnd::RecordUnknown, error));
                }
            }
        }
    }
}

/// Lets the completion report unused records, even if the job calls no step and so reads none.
pub(crate) fn read_step_names<'a>(shared: &'a FenceState, run: &'a Run) -> BoxFuture<'a, ()> {
    Box::pin(async move {
        let id = &run.id;
        let failed = "the job's steps could not be read";
        match shared
            .run_query(failed, id.clone(), |link, id| Box::pin(steps::names(link, id)))
            .await
        {
            Ok(names) => RunWork::of(id).unused_steps.names().extend(names),
            Err(error) => {
                tracing::warn!(lease = %id.name, %error, "unused steps may go unreported")
            }
        }
    })
}

async fn lost(shared: &FenceState, mut ticket: Ticket) -> (JobEnd, Error) {
    let run = ticket.run();
    let loss = why_refused(shared, &run.id).await.or_else(|| shared.seen.earlier_loss(run));
    let consequence = "; the job returned Ok, but this run has not marked its work as done, so \
                       another run repeats it. Make the last write with `ctx.complete` to commit \
                       both together";
    let loss = loss.unwrap_or(Loss::Unconfirmed(None));
    let error = loss.error(&run.id, consequence);
    ticket.reject(loss);
    (JobEnd::RecordRejected, error)
}

/// Prunes the lease's completion records after a run, or after finding its work done.
pub(crate) fn prune_records<'a>(
    shared: &'a FenceState,
    job: &'a JobSpec,
    has_run: bool,
) -> BoxFuture<'a, ()> {
    Box::pin(async move {
        let is_due = match job.policy.schedule {
            Some(_) => has_run && !shared.pruning.is_long_lived(),
            None => job.work.as_ref().is_some_and(|work| work.kept.is_some()),
        };
        if is_due {
            prune::lease(shared, &job.name).await;
        }
    })
}
