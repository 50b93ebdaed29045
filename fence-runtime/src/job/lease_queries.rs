//! The queries of a running job about its own lease.

use std::time::Duration;

use crate::{
    backend::{Backend, LeaseRow, leases},
    error::{Error, ErrorKind},
    keeper::{held_lease::Term, loss::Loss},
    limits::LONGEST_NOTE,
    state::shared::Shared,
    text::{first_line, hide_passwords},
};

/// See [`FenceCtx::check`](crate::FenceCtx::check).
pub(crate) async fn check<DB: Backend>(
    shared: &Shared<DB>,
    term: &Term,
) -> Result<Duration, Error> {
    loop {
        let before = term.deadline();
        let earlier = shared.seen.earlier_loss(term);
        let name = term.id.name.clone();
        let rows = shared
            .ask("the lease could not be checked", name, |link, name| {
                Box::pin(leases::select(link, Some(name)))
            })
            .await
            .map_err(|error| term.id.named_in(error))?;
        match (shared.seen.read_loss(&term.id, rows.first()), term.deadline()) {
            (None, _) => {
                term.note_pause(rows.first().and_then(|row| row.paused.as_deref()));
                let remaining = rows.first().map(LeaseRow::remaining).unwrap_or_default();
                return earlier.map_or(Ok(remaining), |loss| Err(lose(term, loss)));
            }
            (Some(_), _) if term.is_completing() => {
                return Err(term.completed(ErrorKind::Unknown));
            }
            // On SQLite, an open transaction has renewed the lease, but other connections still
            // see the old expiry.
            (Some(Loss::Expired), None) => return Ok(term.remaining()),
            // The lease was renewed meanwhile, so the row that was read may be outdated.
            (Some(Loss::Expired), after) if after != before => {}
            (Some(loss), _) => return Err(lose(term, loss)),
        }
    }
}

/// See [`FenceCtx::progress`](crate::FenceCtx::progress).
pub(crate) async fn store_progress<DB: Backend>(
    shared: &Shared<DB>,
    term: &Term,
    text: &str,
) -> Result<(), Error> {
    let id = &term.id;
    if shared.seen.earlier_loss(term).is_some() {
        check(shared, term).await?;
    }
    let note =
        (id.clone(), first_line(hide_passwords(&first_line(text, 2 * LONGEST_NOTE)), LONGEST_NOTE));
    let noted = shared
        .ask("the progress note could not be stored", note, |link, (id, text)| {
            Box::pin(leases::set_progress(link, id, text))
        })
        .await
        .map_err(|error| id.named_in(error))?;
    match noted {
        true => Ok(()),
        // `check` reads the lease's row, which shows the cause.
        false => match check(shared, term).await {
            Ok(_) => Err(lose(term, Loss::Expired)),
            Err(error) => Err(error),
        },
    }
}

/// Records that the run has lost its lease, and returns the error for the job.
pub(super) fn lose(term: &Term, loss: Loss) -> Error {
    let error = loss.error(&term.id, "");
    term.lose(loss);
    error
}
