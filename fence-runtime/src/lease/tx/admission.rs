//! Whether a run may begin a fenced transaction, on fence's connection or another driver's.

#[cfg(feature = "testing")]
use crate::lease::state::injector::Kind;
use crate::{
    base::error::{Error, ErrorKind},
    db::{Dialect, Identity, Opening, leases},
    lease::{
        run_state::{AdmissionRequest, CUT_SHORT, Refusal, TxEvent, loss::Loss},
        state::{
            shared::{FenceState, database_error},
            ticket::Ticket,
        },
    },
};

/// At a strict isolation level, a renewal between the snapshot and the lock makes the fencing check
/// fail. The lease is not lost then, so the transaction begins again.
const BEGIN_TRIES: usize = 10;

const NOT_OPENED: &str = "a fenced transaction could not be opened";

/// Why one try to begin has failed.
pub(crate) enum NotBegun {
    /// By the fencing check.
    Rejected,
    Failed(sqlx::Error),
}

/// Precedes the first try.
pub(super) async fn admit(
    shared: &FenceState,
    ticket: &mut Ticket,
    opening: &Opening,
) -> Result<(), Error> {
    #[cfg(feature = "testing")]
    {
        ticket.hooks = shared.injectors.before(ticket.run(), Kind::Fenced).await;
    }
    if !opening.is_local {
        shared.await_earlier_commits(ticket.run(), NOT_OPENED).await?;
    }
    ticket.run().state.inspected().await;
    ticket.admit(AdmissionRequest::Begin).map_err(|refusal| refused(&ticket.run().id, refusal))
}

/// Follows a successful try. A promoted replica may show a lease as held that is known to be lost.
pub(super) fn confirm(shared: &FenceState, ticket: &mut Ticket) -> Result<(), Error> {
    if let Some(loss) = shared.seen.earlier_loss(ticket.run()) {
        return Err(rejected(ticket, loss));
    }
    ticket.advance(TxEvent::Opened);
    Ok(())
}

/// Returns the job's error, unless another try should follow this many `tries`.
pub(super) async fn allow_retry(
    shared: &FenceState,
    ticket: &mut Ticket,
    failure: NotBegun,
    tries: usize,
) -> Result<(), Error> {
    let dialect = shared.dialect();
    let run = ticket.run().clone();
    let error = match failure {
        // The run's own completion has released the lease, so the row needs no query.
        NotBegun::Rejected if run.lease.is_releasing() => {
            return Err(rejected(ticket, Loss::Expired));
        }
        NotBegun::Rejected => match why_refused(shared, &run.id).await {
            Some(loss) => return Err(rejected(ticket, loss)),
            // The check has met a renewal, or has run on a former primary.
            None => {
                shared.connections.discard_idle();
                let message = "a fenced transaction could not be opened: the lease is held, but \
                    not in the database that this connection reaches. Connect to the primary that \
                    has fence's tables";
                run.id.named_in(Error::database(message, sqlx::Error::BeginFailed))
            }
        },
        NotBegun::Failed(error) if !dialect.has_one_writer() && dialect.is_contention(&error) => {
            not_opened(dialect, &run.id, error)
        }
        NotBegun::Failed(error) => return Err(not_opened(dialect, &run.id, error)),
    };
    if tries < BEGIN_TRIES { Ok(()) } else { Err(error) }
}

/// Ends a transaction that the fencing check has rejected, and returns its error.
pub(super) fn rejected(ticket: &mut Ticket, loss: Loss) -> Error {
    let refusal = ticket.reject(loss);
    refused(&ticket.run().id, refusal)
}

/// The job's error for a refusal.
pub(crate) fn refused(id: &Identity, refusal: Refusal) -> Error {
    match refusal {
        Refusal::Completed => id.error(
            ErrorKind::Completed,
            "`ctx.complete` has committed, so this call wrote nothing. Call \
             `ctx.complete` once and last, and make earlier writes with `ctx.transaction`",
        ),
        Refusal::Completing => id.error(
            ErrorKind::RolledBack,
            "the commit of `ctx.complete` is pending, so the state of the lease is unknown and \
             this call wrote nothing. Await `ctx.complete` first",
        ),
        Refusal::Lost(loss) => loss.error(id, "; this transaction wrote nothing"),
        Refusal::PoolLost(loss) => loss.error(id, "; this call wrote nothing"),
        Refusal::Halted(halt) => id.error(
            ErrorKind::RolledBack,
            format!("this run commits nothing more, because {halt}. Return this error"),
        ),
        Refusal::Stopped(_) | Refusal::CutShort => {
            id.error(ErrorKind::RolledBack, format!("not run: {CUT_SHORT}"))
        }
    }
}

/// Reads why the fencing check has failed. `None`: this run still holds the lease.
pub(crate) async fn why_refused(shared: &FenceState, id: &Identity) -> Option<Loss> {
    let row = shared
        .run_query("", id.name.clone(), |link, name| Box::pin(leases::select(link, Some(name))));
    match row.await {
        Ok(rows) => shared.seen.read_loss(id, rows.first()),
        // The lease may still be there to be released.
        Err(_) => {
            let why = "a fenced transaction was rejected, and the lease row could not be read";
            Some(Loss::Unconfirmed(Some(why.into())))
        }
    }
}

pub(super) fn not_opened(dialect: Dialect, id: &Identity, error: sqlx::Error) -> Error {
    id.named_in(database_error(dialect, NOT_OPENED, error))
}
