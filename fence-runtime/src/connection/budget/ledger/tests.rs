//! Single decisions of the ledger.

use super::{Access::*, *};

fn request(ledger: &mut Ledger, job: &Job, access: Access) -> Ticket {
    let ticket = ledger.request(job.clone(), access, oneshot::channel().0);
    ledger.hand_over(ticket, None);
    ticket
}

#[test]
fn a_transaction_that_has_ended_shortens_no_wait() {
    let ledger = &mut Ledger { size: Size::fixed(2), ..Ledger::default() };
    let job = &vec![OwnerToken::fresh()];
    request(ledger, &vec![OwnerToken::fresh()], Read);
    let transaction = request(ledger, job, Transaction);
    let read = request(ledger, job, Read);
    assert!(!ledger.is_behind_working_read(read));
    ledger.remove(transaction);
    assert!(ledger.is_behind_working_read(read));
}

#[test]
fn only_the_commits_of_a_streaming_job_keep_a_read_waiting() {
    let [parent, first, second] = [(); 3].map(|()| OwnerToken::fresh());
    let reader = &vec![parent, first];
    let nested = &vec![parent, first, second];
    let sibling = &vec![parent, second];
    for (waits, commits, times_out) in [
        (sibling, reader, false),
        (sibling, nested, false),
        (sibling, sibling, true),
        (reader, reader, true),
        (nested, reader, true),
    ] {
        let ledger = &mut Ledger { size: Size::fixed(2), ..Ledger::default() };
        request(ledger, reader, Read);
        let read = request(ledger, waits, Read);
        let before = ledger.progress;
        let [first, second, _] = [(); 3].map(|()| request(ledger, commits, Transaction));
        ledger.remove(first);
        assert_eq!(ledger.expire(read, waits, before, true), Expiry::Advanced);
        ledger.remove(second);
        assert_eq!(ledger.loans.contains_key(&read), times_out);
    }
}
