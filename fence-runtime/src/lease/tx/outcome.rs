//! Reports the end of a fenced transaction to its run and its job, whichever driver has run it.

use crate::{
    base::error::{Error, ErrorKind},
    db::{End, LeaseAfter, Outcome},
    lease::{
        run_state::{AdmissionRequest, POOL_LOST, Progress, TxEnd},
        state::ticket::Ticket,
    },
};

const IN_PART: &str = "whether part of the transaction was committed is unknown";
const AFTER_EARLY_END: &str =
    "leave the end of the transaction to fence, and read its rows before you retry";

/// Returns why the transaction must be rolled back instead: its `poison`, or the run's refusal.
pub(super) fn before_commit(
    ticket: &mut Ticket,
    lease: &LeaseAfter,
    poison: Option<&'static str>,
) -> Result<(), &'static str> {
    if let Some(why) = poison {
        before_rollback(ticket, poison);
        return Err(why);
    }
    ticket.admit(AdmissionRequest::Commit(progress_of(lease))).map_err(|refusal| refusal.reason())
}

pub(super) fn progress_of(lease: &LeaseAfter) -> Progress {
    match lease {
        LeaseAfter::Held(_, None) => Progress::None,
        LeaseAfter::Held(_, Some(_)) => Progress::Stepped,
        LeaseAfter::Released | LeaseAfter::Completed { .. } => Progress::Completed,
    }
}

/// The end of a commit that got no response, after its lookup has `found` this.
pub(super) fn after_lookup(unconfirmed: End, found: End) -> End {
    // A receipt shows that the transaction was rolled back, but not why.
    let why = if found.outcome == Outcome::RolledBack { unconfirmed.why } else { found.why };
    End { why, error: unconfirmed.error, ..found }
}

/// `hint` follows the cause in an error.
pub(super) fn of_commit(
    ticket: &mut Ticket,
    end: End,
    lease: &LeaseAfter,
    hint: &str,
) -> Result<(), Error> {
    match end.outcome {
        Outcome::Committed => {
            ticket.end(TxEnd::Committed(progress_of(lease)));
            Ok(())
        }
        Outcome::RolledBack => {
            ticket.end(TxEnd::Abandoned(end.why));
            let message = format!("not committed, because {}{hint}; nothing was written", end.why);
            Err(ticket.run().id.error(kind_of_rollback(end.why), message).because(end.error))
        }
        Outcome::Unknown => {
            let advice = match lease.record() {
                _ if end.is_early => AFTER_EARLY_END,
                Some(_) => "a retry of its step commits only if it was not",
                None => "read its rows before you retry",
            };
            let message = format!(
                "whether the transaction was committed is unknown: {}{hint}; {advice}",
                end.why
            );
            let error = Error::new(ErrorKind::Unknown, message).because(end.error);
            note_unknown(ticket, end.is_early, error.to_string());
            Err(ticket.run().id.named_in(error))
        }
    }
}

/// `poison` is why the transaction could not have committed.
pub(super) fn before_rollback(ticket: &mut Ticket, poison: Option<&'static str>) {
    // A terminal write that has failed is no success, whatever the job makes of its error.
    ticket.end(poison.map_or(TxEnd::RolledBack, TxEnd::Abandoned));
}

/// After a rollback that the job has asked for.
pub(super) fn of_rollback(ticket: &mut Ticket, end: &End) {
    if end.outcome == Outcome::Unknown {
        let mut message = format!("{IN_PART}: {}", end.why);
        if end.is_early {
            message = format!("{message}; {AFTER_EARLY_END}");
        }
        note_unknown(ticket, end.is_early, message);
    }
}

/// After a rollback in place of a commit.
pub(super) fn of_refusal(ticket: &mut Ticket, end: &End, why: &str) -> Error {
    if end.outcome != Outcome::Unknown {
        let message = format!("not committed, because {why}: it was rolled back");
        return ticket.run().id.error(kind_of_rollback(why), message);
    }
    let message = format!("{why}; and {IN_PART}: {}", end.why);
    note_unknown(ticket, end.is_early, message.clone());
    ticket.run().id.error(ErrorKind::Unknown, message)
}

fn kind_of_rollback(why: &str) -> ErrorKind {
    if why == POOL_LOST { ErrorKind::Lost } else { ErrorKind::RolledBack }
}

fn note_unknown(ticket: &mut Ticket, is_early: bool, message: String) {
    let end = if is_early { TxEnd::EndedEarly } else { TxEnd::Unknown };
    ticket.end(end(message.into()));
}
