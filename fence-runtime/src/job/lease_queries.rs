//! The queries of a running job about its own lease.

use std::time::Duration;

use futures_util::future::BoxFuture;

use crate::{
    base::{
        error::{Error, ErrorKind},
        limits::LONGEST_NOTE,
        text::{first_line, hide_credentials, quoted},
    },
    db::{LeaseRow, leases},
    lease::{
        run_state::{Event, Refusal, RunState, loss::Loss},
        state::{active_run::Run, shared::FenceState},
        tx::admission::refused,
    },
};

/// See [`FenceCtx::check`](crate::FenceCtx::check).
pub(crate) fn check<'a>(
    shared: &'a FenceState,
    run: &'a Run,
) -> BoxFuture<'a, Result<Duration, Error>> {
    Box::pin(async move {
        loop {
            let before = run.lease.deadline();
            let earlier = shared.seen.earlier_loss(run);
            let name = run.id.name.clone();
            let rows = shared
                .run_query("the lease could not be checked", name, |link, name| {
                    Box::pin(leases::select(link, Some(name)))
                })
                .await
                .map_err(|error| run.id.named_in(error))?;
            let loss = shared.seen.read_loss(&run.id, rows.first());
            if loss.is_some() || run.lease.is_released() {
                check_completion(run)?;
            }
            match (loss, run.lease.deadline()) {
                (None, _) => {
                    run.lease.note_pause(rows.first().and_then(|row| row.paused.as_deref()));
                    let remaining = rows.first().map(LeaseRow::remaining).unwrap_or_default();
                    return earlier.map_or(Ok(remaining), |loss| Err(lose(run, loss)));
                }
                // On SQLite, an open transaction has renewed the lease, but other connections still
                // see the old expiry.
                (Some(Loss::Expired), None) => return Ok(run.lease.remaining()),
                // The lease was renewed meanwhile, so the row that was read may be outdated.
                (Some(Loss::Expired), after) if after != before => {}
                (Some(loss), _) => return Err(lose(run, loss)),
            }
        }
    })
}

/// A lease that the run's own completion has released is not lost.
fn check_completion(run: &Run) -> Result<(), Error> {
    run.state.read(RunState::check_completion).map_err(|refusal| match refusal {
        Refusal::Completing => refused(&run.id, refusal).of_kind(ErrorKind::Unknown),
        _ => refused(&run.id, refusal),
    })
}

/// See [`FenceCtx::progress`](crate::FenceCtx::progress).
pub(crate) fn store_progress<'a>(
    shared: &'a FenceState,
    run: &'a Run,
    text: &'a str,
) -> BoxFuture<'a, Result<(), Error>> {
    Box::pin(async move {
        let id = &run.id;
        if shared.seen.earlier_loss(run).is_some() {
            check(shared, run).await?;
        }
        let text = first_line(hide_credentials(&first_line(text, 2 * LONGEST_NOTE)), LONGEST_NOTE);
        run.lease.note_progress(format_args!("the note {}", quoted(&text, 100)));
        let note = (id.clone(), text);
        // A run with a fenced pool can still hold its lease then.
        let is_completed = run.lease.is_released();
        let noted = shared
            .run_query("the progress note could not be stored", note, |link, (id, text)| {
                Box::pin(leases::set_progress(link, id, text))
            })
            .await
            .map_err(|error| id.named_in(error))?;
        if noted && !is_completed {
            return Ok(());
        }
        // `check` reads the lease's row, which shows the cause.
        check(shared, run).await?;
        Err(lose(run, Loss::Expired))
    })
}

/// Records that the run has lost its lease, and returns the error for the job.
pub(super) fn lose(run: &Run, loss: Loss) -> Error {
    let error = loss.error(&run.id, "");
    run.lease.lose(loss);
    run.state.apply(Event::ToldToStop);
    error
}
