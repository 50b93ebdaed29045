//! Whether a run may begin a fenced transaction, on fence's connection or another driver's.

use crate::{
    backend::{Backend, Driver, Errors, Identity, Opening, leases},
    error::{Error, ErrorKind},
    keeper::{
        held_lease::{Ended, Halt, Term},
        loss::Loss,
    },
    state::shared::{Shared, database_error},
};

/// At a strict isolation level, a renewal between the snapshot and the lock makes the fencing check
/// fail. The lease is not lost then, so the transaction begins again.
const BEGIN_TRIES: usize = 10;

/// Why one try to begin has failed.
pub(crate) enum NotBegun {
    /// By the fencing check.
    Rejected,
    Failed(sqlx::Error),
}

/// Precedes the first try.
pub(super) async fn check(term: &Term, opening: &Opening) -> Result<(), Error> {
    term.doubts_cleared().await;
    if term.is_completed() {
        return Err(after_completion(term));
    }
    // The database does not enforce `max_runtime`.
    if let Some(overrun) = term.overrun() {
        return Err(refused(term, overrun));
    }
    match term.halted() {
        Some(halt) if !opening.records_effect => Err(after_halt(term, &halt)),
        _ => Ok(()),
    }
}

/// The error for a transaction or an effect of a halted run.
pub(crate) fn after_halt(term: &Term, halt: &Halt) -> Error {
    if let Some(loss) = term.loss() {
        return refused(term, loss);
    }
    let message = format!("this run commits nothing more, because {halt}. Return this error");
    term.id.error(ErrorKind::RolledBack, message)
}

/// Returns the job's error, unless another try should follow this many `tries`.
pub(super) async fn allow_retry<DB: Backend>(
    shared: &Shared<DB>,
    term: &Term,
    failure: NotBegun,
    tries: usize,
) -> Result<(), Error> {
    let error = match failure {
        NotBegun::Rejected if term.is_completing() => return Err(after_completion(term)),
        NotBegun::Rejected => match why_refused(shared, &term.id).await {
            Some(loss) => return Err(refused(term, loss)),
            // The check has met a renewal, or has run on a former primary.
            None => {
                shared.connections.discard_idle();
                let message = "a fenced transaction could not be opened: the lease is held, but \
                    not in the database that this connection reaches. Connect to the primary that \
                    has fence's tables";
                term.id.named_in(Error::database(message, sqlx::Error::BeginFailed))
            }
        },
        NotBegun::Failed(error)
            if !DB::Protocol::ONE_WRITER && DB::Protocol::is_contention(&error) =>
        {
            not_opened::<DB>(&term.id, error)
        }
        NotBegun::Failed(error) => return Err(not_opened::<DB>(&term.id, error)),
    };
    if tries < BEGIN_TRIES { Ok(()) } else { Err(error) }
}

/// Notes that a transaction was rejected because the lease is lost, and returns its error.
pub(super) fn refused(term: &Term, loss: Loss) -> Error {
    let error = loss.error(&term.id, "; this transaction wrote nothing");
    term.refuse(loss);
    error
}

/// The same for a transaction that follows `ctx.complete`.
pub(super) fn after_completion(term: &Term) -> Error {
    term.set_last(Ended::abandoned("it was rejected, because `ctx.complete` releases the lease"));
    term.completed(ErrorKind::RolledBack)
}

/// Reads why the fencing check has failed. `None`: this run still holds the lease.
pub(crate) async fn why_refused<DB: Backend>(shared: &Shared<DB>, id: &Identity) -> Option<Loss> {
    let row =
        shared.ask("", id.name.clone(), |link, name| Box::pin(leases::select(link, Some(name))));
    match row.await {
        Ok(rows) => shared.seen.read_loss(id, rows.first()),
        // The lease may still be there to be released.
        Err(_) => {
            let why = "a fenced transaction was rejected, and the lease row could not be read";
            Some(Loss::Unconfirmed(Some(why.into())))
        }
    }
}

pub(super) fn not_opened<DB: Backend>(id: &Identity, error: sqlx::Error) -> Error {
    id.named_in(database_error::<DB>("a fenced transaction could not be opened", error))
}
