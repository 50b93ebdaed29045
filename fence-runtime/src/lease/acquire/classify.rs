//! Decides from the response to an acquire whether the run has the lease, and if not, why.

use tokio::time::Instant;

use super::{request::Request, won::Won};
use crate::{
    base::{
        error::Error,
        limits::LONGEST_NOTE,
        model::{
            completion::Completion,
            run_end::outcome::{LOST, POSTPONED, SUCCEEDED},
        },
        text::excerpt,
    },
    db::{AcquireResponse, Claim},
    lease::run_error::{Contended, NotDue, Superseded},
};

/// What is known about an acquire when it is sent.
pub(super) struct Sent<'a> {
    pub(super) claim: &'a Claim,
    pub(super) at: Instant,
    /// The new token must be above this one.
    pub(super) floor: i64,
    /// The response to an earlier try with this owner token was lost.
    pub(super) follows_lost_try: bool,
    /// See [`Request::has_alternatives`].
    pub(super) has_alternatives: bool,
}

impl<'a> Sent<'a> {
    pub(super) fn now(request: &Request, claim: &'a Claim) -> Self {
        let has_alternatives = request.has_alternatives;
        Self { claim, at: Instant::now(), floor: 0, follows_lost_try: false, has_alternatives }
    }
}

/// Why a try starts no run.
#[derive(Debug)]
pub(crate) enum Refusal {
    /// Another run has the lease. `may_be_stalled`: it has expired, and a transaction of its owner
    /// may be keeping the row locked.
    Held {
        contended: Contended,
        sent: Instant,
        may_be_stalled: bool,
        is_for_same_work: bool,
    },
    /// `holds_lease`: an earlier try, whose response was lost, has acquired the lease.
    Done {
        completion: Completion,
        holds_lease: bool,
    },
    NotDue(NotDue),
    /// With the operator's reason.
    Paused(String),
    /// The job's rows have changed since they were read, or its occurrence has this record.
    Outdated(Option<Completion>),
    Superseded(Superseded),
    /// The recorded generation has changed just before the acquire.
    OtherGeneration,
    /// The lease's row has a token that is out of range.
    InvalidToken(Error),
    /// The next token would be one that this process has already seen.
    SetBack {
        next: i64,
    },
}

pub(super) fn classify(sent: &Sent<'_>, response: AcquireResponse) -> Result<Won, Refusal> {
    let row = &response.row;
    let is_ours = row.owner == sent.claim.owner.to_string();
    let has_expired = row.remaining_us <= 0;

    if let Some(token) = response.done_token {
        let key = response.work.unwrap_or_default();
        let completion = Completion { key, token, done_at: response.done_at_us.unwrap_or(0) };
        if sent.has_alternatives && !is_ours {
            return Err(Refusal::Outdated(Some(completion)));
        }
        return Err(Refusal::Done { completion, holds_lease: is_ours });
    }
    // A lease that a lost try acquired before the pause stays this run's until it expires.
    if let Some(reason) = row.paused.as_ref().filter(|_| !is_ours || has_expired) {
        return Err(Refusal::Paused(excerpt(reason, LONGEST_NOTE)));
    }
    // Only an earlier try, sent with a lower floor, can have acquired such a token.
    if is_ours && sent.follows_lost_try && row.token <= sent.floor {
        return Err(Refusal::SetBack { next: row.token });
    }
    if has_expired && row.token < sent.floor {
        return Err(Refusal::SetBack { next: row.token + 1 });
    }
    if !is_ours {
        let contended = Contended {
            lease: sent.claim.name.clone(),
            fence_token: row.token,
            remaining: row.remaining(),
            holder: excerpt(&row.holder, LONGEST_NOTE),
            gap_lock: None,
        };
        let may_be_stalled = row.may_be_blocked();
        let is_for_same_work = response.start.is_held_for_same_work;
        return Err(Refusal::Held { contended, sent: sent.at, may_be_stalled, is_for_same_work });
    }

    Ok(Won {
        token: row.token,
        remaining: row.remaining(),
        acquired_at: row.acquired_at_us,
        follows_lost_run: row.outcome.as_deref() == Some(LOST),
        may_follow_sessions: !matches!(row.outcome.as_deref(), None | Some(SUCCEEDED | POSTPONED)),
        work_key: response.work,
        start: response.start,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{base::model::lease::OwnerToken, db::LeaseRow};

    /// Starts from a try that has won token 8 above the floor 7.
    fn classified(
        change: impl FnOnce(&mut Sent<'_>, &mut AcquireResponse),
    ) -> Result<Won, Refusal> {
        let bookkeeping = std::sync::Arc::new(());
        let claim =
            Claim { name: "lease".parse().unwrap(), owner: OwnerToken::fresh(), bookkeeping };
        let mut sent = Sent {
            claim: &claim,
            at: Instant::now(),
            floor: 7,
            follows_lost_try: false,
            has_alternatives: false,
        };
        let owner = claim.owner.to_string();
        let row = LeaseRow { owner, token: 8, remaining_us: 30, ..LeaseRow::default() };
        let mut response = AcquireResponse { row, ..AcquireResponse::default() };
        change(&mut sent, &mut response);
        classify(&sent, response)
    }

    /// The same, if the row has another owner.
    fn refused(change: impl FnOnce(&mut Sent<'_>, &mut AcquireResponse)) -> Refusal {
        let classified = classified(|sent, response| {
            response.row.owner = "another".into();
            change(sent, response);
        });
        classified.unwrap_err()
    }

    #[test]
    fn the_owner_token_decides_who_has_the_lease() {
        assert!(matches!(classified(|_, _| ()), Ok(Won { token: 8, .. })));
        assert!(matches!(refused(|_, _| ()), Refusal::Held { may_be_stalled: false, .. }));
    }

    #[test]
    fn an_expired_lease_that_was_not_taken_may_be_stalled() {
        let refusal = refused(|_, response| {
            response.row.remaining_us = -1;
            response.row.leased_until_us = 1;
        });
        assert!(matches!(refusal, Refusal::Held { may_be_stalled: true, .. }));
    }

    #[test]
    fn done_work_ends_a_run_unless_its_schedule_may_have_more() {
        let once = refused(|_, response| response.done_token = Some(3));
        assert!(matches!(once, Refusal::Done { holds_lease: false, .. }));
        let scheduled = |sent: &mut Sent<'_>, response: &mut AcquireResponse| {
            sent.has_alternatives = true;
            response.done_token = Some(3);
        };
        assert!(matches!(refused(scheduled), Refusal::Outdated(Some(Completion { token: 3, .. }))));
        assert!(matches!(classified(scheduled), Err(Refusal::Done { holds_lease: true, .. })));
    }

    #[test]
    fn a_pause_spares_only_a_live_lease_of_this_run() {
        let pause = |_: &mut Sent<'_>, response: &mut AcquireResponse| {
            response.row.paused = Some("a".into())
        };
        assert!(classified(pause).is_ok());
        assert!(matches!(refused(pause), Refusal::Paused(_)));
        let expired = classified(|sent, response| {
            pause(sent, response);
            response.row.remaining_us = 0;
        });
        assert!(matches!(expired, Err(Refusal::Paused(_))));
    }

    #[test]
    fn a_token_that_was_seen_before_is_refused() {
        let restored = refused(|_, response| {
            response.row.token = 6;
            response.row.remaining_us = 0;
        });
        assert!(matches!(restored, Refusal::SetBack { next: 7 }));
        let of_lost_try = classified(|sent, response| {
            sent.follows_lost_try = true;
            response.row.token = 7;
        });
        assert!(matches!(of_lost_try, Err(Refusal::SetBack { next: 7 })));
    }
}
