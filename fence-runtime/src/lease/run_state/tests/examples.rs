use std::time::Duration;

use crate::{db::Outcome, lease::run_state::*};

const COMMITTED: TxEnd = TxEnd::Committed(Progress::None);
const UNKNOWN: TxEnd = TxEnd::Unknown(std::borrow::Cow::Borrowed("the response was lost"));

/// A run whose transactions have ended in this order.
fn after(ends: impl IntoIterator<Item = TxEnd>) -> RunState {
    let mut state = RunState::new(true);
    for end in ends {
        let mut tx = state.issue(Stage::Wanted);
        state.advance(&mut tx, TxEvent::Opened);
        state.advance(&mut tx, TxEvent::Used);
        if end != TxEnd::RolledBack {
            state.admit(&mut tx, AdmissionRequest::Commit(Progress::None)).unwrap();
        }
        state.advance(&mut tx, TxEvent::Ended(end));
        state.retire(tx);
    }
    state
}

#[test]
fn an_unknown_commit_outranks_everything_but_a_later_commit() {
    for later in [None, Some(TxEnd::RolledBack), Some(TxEnd::Abandoned("dropped"))] {
        let mut state = after([COMMITTED, UNKNOWN].into_iter().chain(later));
        state.apply(Event::Lost(Loss::Expired));
        for end in [JobEnd::Ok, JobEnd::Err, JobEnd::Dropped] {
            assert!(matches!(state.verdict(end).report, Report::Unknown(_)));
        }
    }
    let state = after([UNKNOWN, COMMITTED]);
    assert!(matches!(state.verdict(JobEnd::Err).report, Report::Unknown(_)));
    assert_eq!(state.verdict(JobEnd::Ok).report, Report::Succeeded);
}

#[test]
fn a_plain_commit_is_not_progress() {
    assert!(!after([COMMITTED]).has_progressed());
    assert!(after([TxEnd::Committed(Progress::Stepped), COMMITTED]).has_progressed());
}

#[test]
fn a_loss_after_the_last_commit_does_not_fail_the_job() {
    let mut state = after([COMMITTED]);
    state.apply(Event::Lost(Loss::Expired));
    assert_eq!(state.verdict(JobEnd::Ok).report, Report::Succeeded);
}

#[test]
fn lost_says_how_the_last_transaction_ended() {
    for (end, last) in [
        (None, None),
        (Some(COMMITTED), Some(Outcome::Committed)),
        (Some(TxEnd::RolledBack), Some(Outcome::RolledBack)),
    ] {
        let mut state = after(end);
        state.apply(Event::Lost(Loss::Expired));
        let verdict = state.verdict(JobEnd::Dropped);
        assert_eq!((verdict.report, verdict.last), (Report::Lost(Loss::Expired), last));
    }
}

#[test]
fn a_doubted_lease_admits_transactions_until_max_runtime() {
    for doubt in [Loss::Silent, Loss::Unconfirmed(None)] {
        let mut state = after([]);
        let mut tx = state.issue(Stage::Wanted);
        state.apply(Event::Lost(doubt.clone()));
        assert_eq!(state.admit(&mut tx, AdmissionRequest::Begin), Ok(()));

        let overrun = Loss::Overrun(Duration::ZERO);
        state.apply(Event::Lost(overrun.clone()));
        assert_eq!(state.admit(&mut tx, AdmissionRequest::Begin), Err(Refusal::Lost(overrun)));
        assert_eq!(state.notices, [Notice::Lost(doubt), Notice::StaleWrite]);
    }
}
