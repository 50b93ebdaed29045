//! Reports the end of a fenced transaction to its run and its job, whichever driver has run it.

use crate::{
    backend::{End, LeaseAfter, Opening, Outcome},
    error::{Error, ErrorKind},
    keeper::held_lease::{CUT_SHORT, Ended, Halt, Term, TrackedTx},
};

const IN_PART: &str = "whether part of the transaction was committed is unknown";
const AFTER_EARLY_END: &str =
    "leave the end of the transaction to fence, and read its rows before you retry";

/// Why the run must not make this commit.
pub(super) fn obstacle(term: &Term, opening: &Opening, lease: &LeaseAfter) -> Option<&'static str> {
    if term.halted().is_some() && !opening.records_effect {
        return Some("an effect or another transaction of this run may be unrecorded");
    }
    // Work whose steps were stopped is not complete.
    (lease.completes() && term.is_cut_short()).then_some(CUT_SHORT)
}

pub(super) fn before_commit(tracked: &mut TrackedTx, lease: &LeaseAfter) {
    tracked.ending();
    tracked.if_dropped(Ended::unknown(
        "whether the last transaction was committed is unknown: the runtime shut down during \
         COMMIT",
    ));
    if lease.completes() {
        tracked.completing();
    }
}

/// The end of a commit that got no response, after its lookup has `found` this.
pub(super) fn after_lookup(unanswered: End, found: End) -> End {
    // A receipt shows that the transaction was rolled back, but not why.
    let why = if found.outcome == Outcome::RolledBack { unanswered.why } else { found.why };
    End { why, error: unanswered.error, ..found }
}

/// `hint` follows the cause in an error.
pub(super) fn of_commit(
    tracked: &mut TrackedTx,
    end: End,
    lease: &LeaseAfter,
    hint: &str,
) -> Result<(), Error> {
    let term = tracked.term().clone();
    match end.outcome {
        Outcome::Committed => {
            tracked.ended(Ended::committed());
            Ok(())
        }
        Outcome::RolledBack => {
            tracked.ended(Ended::abandoned(end.why));
            let message = format!("not committed, because {}{hint}; nothing was written", end.why);
            Err(term.id.error(ErrorKind::RolledBack, message).because(end.error))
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
            note_unknown(tracked, end.is_early, error.to_string());
            Err(term.id.named_in(error))
        }
    }
}

/// `poison` is why the transaction could not have committed.
pub(super) fn before_rollback(tracked: &mut TrackedTx, poison: Option<&'static str>) {
    match poison {
        // A terminal write that has failed is no success, whatever the job makes of its error.
        Some(why) => tracked.ended(Ended::abandoned(why)),
        None => tracked.rolled_back(),
    }
}

/// After a rollback that the job has asked for.
pub(super) fn of_rollback(tracked: &mut TrackedTx, end: &End) {
    if end.outcome == Outcome::Unknown {
        let mut message = format!("{IN_PART}: {}", end.why);
        if end.is_early {
            message = format!("{message}; {AFTER_EARLY_END}");
        }
        note_unknown(tracked, end.is_early, message);
    }
}

/// After a rollback in place of a commit.
pub(super) fn of_refusal(tracked: &mut TrackedTx, end: &End, why: &str) -> Error {
    if end.outcome != Outcome::Unknown {
        let message = format!("not committed, because {why}: it was rolled back");
        return tracked.term().id.error(ErrorKind::RolledBack, message);
    }
    let message = format!("{why}; and {IN_PART}: {}", end.why);
    note_unknown(tracked, end.is_early, message.clone());
    tracked.term().id.error(ErrorKind::Unknown, message)
}

fn note_unknown(tracked: &mut TrackedTx, is_early: bool, message: String) {
    if is_early {
        tracked.term().halt(Halt::EndedEarly);
    }
    tracked.ended(Ended::unknown(message));
}
