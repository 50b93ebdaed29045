//! One test for each rule in the module's list.

use std::{sync::Weak, time::Duration};

use super::{Access::*, *};
use crate::db::connection::budget::tests::machine::OpenTransaction;

const DEFAULT: Size = Size::growing(false);
const POOLED: Size = DEFAULT.behind_pooler();

fn jobs<const COUNT: usize>() -> [Job; COUNT] {
    std::array::from_fn(|_| vec![OwnerToken::fresh()])
}

fn fixed(connections: usize) -> Ledger {
    Ledger { size: Size::fixed(connections), ..Ledger::default() }
}

/// A pool that has opened all its further connections.
fn grown(size: Size) -> Ledger {
    Ledger { size, may_grow: true, open: size.most(), ..Ledger::default() }
}

impl Ledger {
    /// Makes concurrent requests, and then hands over those that are served.
    fn ask_all<const COUNT: usize>(&mut self, job: &Job, access: Access) -> [Ticket; COUNT] {
        let tickets =
            [(); COUNT].map(|()| self.request(job.clone(), access, None, oneshot::channel().0));
        for ticket in tickets {
            self.hand_over(ticket, None);
        }
        tickets
    }

    fn ask(&mut self, job: &Job, access: Access) -> Ticket {
        self.ask_all::<1>(job, access)[0]
    }

    fn has_lent(&self, ticket: Ticket) -> bool {
        self.loans.contains_key(&ticket)
    }

    fn lent_of<const COUNT: usize>(&self, tickets: [Ticket; COUNT]) -> usize {
        tickets.into_iter().filter(|it| self.has_lent(*it)).count()
    }

    /// A timeout passes without progress.
    fn time_out(&mut self, ticket: Ticket, job: &Job) -> Expiry {
        self.expire(ticket, job, self.progress, false)
    }
}

#[test]
fn each_listed_rule_has_a_test() {
    let rows = include_str!("mod.rs").lines().filter_map(|line| line.strip_prefix("//! | `"));
    let rules = rows.map(|row| row.split('`').next().unwrap()).filter(|it| !it.ends_with(".rs"));
    let tests = include_str!("tests.rs").lines().filter_map(|line| line.strip_prefix("fn "));
    let tests = tests.filter_map(|line| line.strip_suffix("() {")).skip(1);
    assert_eq!(Vec::from_iter(rules), Vec::from_iter(tests));
}

#[test]
fn first_come() {
    let mut ledger = fixed(1);
    let tickets = [Read, Transaction, Read, Transaction].map(|it| ledger.ask(&jobs::<1>()[0], it));
    for ticket in tickets {
        assert!(ledger.has_lent(ticket));
        ledger.remove(ticket);
    }
}

#[test]
fn reserve() {
    let [job] = &jobs();
    let mut ledger = fixed(4);
    let reads = ledger.ask_all::<4>(job, Read);
    let write = ledger.ask(job, Transaction);
    assert_eq!(ledger.lent_of(reads), 3);
    assert!(ledger.has_lent(write));
}

#[test]
fn locks_first() {
    let [job, other] = &jobs();
    let mut ledger = fixed(2);
    ledger.ask(job, Transaction);
    let [running, _earlier] = ledger.ask_all(other, Transaction);
    let nested = ledger.ask(job, Read);
    ledger.remove(running);
    assert!(ledger.has_lent(nested));
}

#[test]
fn stall_first() {
    let [job] = &jobs();
    let mut ledger = Ledger { size: DEFAULT, ..Ledger::default() };
    let [first, .., last] = ledger.ask_all::<5>(job, Read);
    let before = ledger.served;
    ledger.remove(first);
    assert!(!ledger.allow_growth(last, before));
    assert!(!ledger.wants_another_for(last));
    assert!(ledger.allow_growth(last, ledger.served));
    assert!(ledger.wants_another_for(last));
}

#[test]
fn open_first() {
    let [job] = &jobs();
    let mut ledger = Ledger { open: 4, ..grown(DEFAULT) };
    let reads = ledger.ask_all::<6>(job, Read);
    assert_eq!(ledger.lent_of(reads), 3);
    ledger.set_open(5);
    assert_eq!(ledger.lent_of(reads), 4);
}

#[test]
fn closure() {
    let [job] = &jobs();
    let mut ledger = grown(DEFAULT);
    for outer in ledger.ask_all::<4>(job, Transaction) {
        let inner = [(); 2]
            .map(|()| ledger.request(job.clone(), Transaction, Some(outer), oneshot::channel().0));
        assert_eq!(ledger.lent_of(inner), 1);
    }
}

#[test]
fn pair() {
    let [job, other] = &jobs();
    for (outer, inner) in [(Read, Transaction), (Transaction, Read)] {
        let mut ledger = grown(POOLED);
        ledger.ask_all::<2>(job, outer);
        ledger.ask_all::<2>(other, Transaction);
        let nested = ledger.ask_all::<3>(job, inner);
        assert_eq!(ledger.lent_of(nested), 2);
    }
}

#[test]
fn lone_second() {
    let [job, other] = &jobs();
    let mut ledger = Ledger { open: 4, ..grown(DEFAULT) };
    ledger.ask(job, Transaction);
    ledger.ask_all::<3>(other, Transaction);
    let [second, sibling] = ledger.ask_all(job, Transaction);
    ledger.set_open(10);
    assert!(!ledger.has_lent(second));
    ledger.remove(sibling);
    assert!(ledger.has_lent(second));

    // So a fan-out whose branches start one after another has one further connection.
    let mut ledger = grown(DEFAULT);
    let branches = [(); 8].map(|()| ledger.ask(job, Transaction));
    assert_eq!(ledger.lent_of(branches), 5);
}

#[test]
fn displaced() {
    let [job, first, second, third] = &jobs();
    let mut ledger = grown(DEFAULT);
    let branches = ledger.ask_all::<5>(job, Transaction);
    let others = [first, second, third].map(|it| ledger.ask(it, Transaction));
    assert_eq!(ledger.lent_of(others), 0);
    for ticket in branches.into_iter().chain(others) {
        ledger.check_stall(ticket, ledger.served);
    }
    assert_eq!((ledger.lent_of(branches), ledger.lent_of(others)), (4, 2));

    // The body of a loop over `buffer_unordered(4)`, beside another job.
    let mut ledger = grown(DEFAULT);
    ledger.ask_all::<3>(job, Transaction);
    ledger.ask(first, Transaction);
    let in_body = ledger.ask(job, Transaction);
    assert!(ledger.check_stall(in_body, ledger.served));
    assert!(ledger.has_lent(in_body));

    // Before the pool has grown, two of these reads already count as further ones.
    let mut ledger = Ledger { size: DEFAULT, ..Ledger::default() };
    ledger.ask_all::<3>(job, Read);
    ledger.ask(first, Transaction);
    let displaced = ledger.ask(second, Transaction);
    assert!(ledger.allow_growth(displaced, ledger.served));

    // So does the second branch of a loop, if the first one has begun without a wait.
    for waiting in [job, second] {
        let mut ledger = Ledger { size: DEFAULT, ..Ledger::default() };
        ledger.ask(first, Transaction);
        ledger.ask(job, Transaction);
        ledger.ask_all::<2>(job, Transaction);
        let displaced = ledger.ask(waiting, Transaction);
        assert!(ledger.allow_growth(displaced, ledger.served));
        ledger.set_open(5);
        assert!(ledger.has_lent(displaced));
    }
}

#[test]
fn any_read() {
    let [job] = &jobs();
    for (size, at_once) in [(DEFAULT, 9), (POOLED, 3)] {
        let mut ledger = grown(size);
        let reads = ledger.ask_all::<12>(job, Read);
        assert_eq!(ledger.lent_of(reads), at_once);
    }
}

#[test]
fn make_room() {
    let [job, other] = &jobs();
    let mut ledger = grown(DEFAULT);
    let [_, further, ..] = ledger.ask_all::<9>(job, Read);
    let first_read = ledger.ask(other, Read);
    assert!(!ledger.has_lent(first_read));
    ledger.remove(further);
    assert!(ledger.has_lent(first_read));
}

#[test]
fn fan_out() {
    let [job] = &jobs();
    let mut ledger = grown(DEFAULT);
    let branches = ledger.ask_all::<16>(job, Transaction);
    for (done, branch) in branches.into_iter().enumerate() {
        assert_eq!(ledger.lent(), 4.min(16 - done));
        ledger.remove(branch);
        for branch in branches {
            ledger.hand_over(branch, None);
        }
    }
}

#[test]
fn unpolled_branch() {
    let [job] = &jobs();
    for is_polled in [true, false] {
        let mut ledger = grown(DEFAULT);
        let [first, .., fifth] = ledger.ask_all::<5>(job, Transaction);
        ledger.remove(first);
        let in_body = ledger.ask(job, Transaction);
        let granted = ledger.not_picked_up(job).unwrap();
        if is_polled {
            ledger.pick_up(fifth);
        }
        ledger.check_picked_up(granted);
        assert_eq!(ledger.has_lent(in_body), !is_polled);
    }
}

#[test]
fn unused_read() {
    let [job] = &jobs();
    let mut ledger = grown(POOLED);
    let reads = ledger.ask_all::<5>(job, Read);
    let now = Instant::now();
    ledger.schedule_check(reads[0], Some(now));
    ledger.start_checks(reads[4], now, now);
    assert_eq!(ledger.lent_of(reads), 5);
}

#[test]
fn idle_transaction() {
    let [job] = &jobs();
    let mut ledger = grown(DEFAULT);
    let [begun, with_closure, _, _, sibling] = ledger.ask_all(job, Transaction);
    ledger.note_closure(with_closure);
    let later = ledger.ask(job, Transaction);
    ledger.set_activity(with_closure, Activity::IdleTransaction);
    assert!(!ledger.has_lent(later));
    ledger.set_activity(begun, Activity::IdleTransaction);
    assert!(ledger.has_lent(later));
    assert!(!ledger.has_lent(sibling));
}

#[test]
fn expiring_transaction() {
    let [job] = &jobs();
    let mut ledger = grown(DEFAULT);
    let branches = ledger.ask_all::<8>(job, Transaction);
    ledger.set_activity(branches[0], Activity::ExpiringTransaction);
    assert_eq!(ledger.lent_of(branches), 8);
}

#[test]
fn last_resort() {
    let [job] = &jobs();
    let mut ledger = Ledger { open: 4, ..grown(DEFAULT) };
    let [.., fifth] = ledger.ask_all::<5>(job, Transaction);
    assert!(!ledger.wants_another_for(fifth));
    assert_eq!(ledger.time_out(fifth, job), Expiry::Advanced);
    assert!(ledger.wants_another_for(fifth));
    // The server has refused the connection.
    assert_eq!(ledger.time_out(fifth, job), Expiry::Failed);
}

#[test]
fn one_writer() {
    let [job] = &jobs();
    let mut ledger = grown(Size::growing(true));
    let reads = ledger.ask_all::<5>(job, Read);
    let writes = ledger.ask_all::<5>(job, Transaction);
    assert_eq!(ledger.lent_of(reads), 5);
    assert_eq!(ledger.lent_of(writes), 3);
}

#[test]
fn progress() {
    let [job, other] = &jobs();
    let mut ledger = fixed(1);
    let [first, _, third] = ledger.ask_all(job, Transaction);
    let of_other = ledger.ask(other, Transaction);
    let before = ledger.progress;
    ledger.remove(first);
    assert_eq!(ledger.expire(third, job, before, true), Expiry::TakesTurns);
    assert_eq!(ledger.expire(of_other, other, before, true), Expiry::Advanced);
}

#[test]
fn heartbeat() {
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
        let mut ledger = fixed(2);
        ledger.ask(reader, Read);
        let read = ledger.ask(waits, Read);
        let before = ledger.progress;
        let [first, second, _] = [(); 3].map(|()| ledger.ask(commits, Transaction));
        ledger.remove(first);
        assert_eq!(ledger.expire(read, waits, before, true), Expiry::Advanced);
        ledger.remove(second);
        assert_eq!(ledger.has_lent(read), times_out);
    }
}

#[test]
fn holds_nothing() {
    let [job, other] = &jobs();
    let mut ledger = fixed(1);
    ledger.ask(other, Transaction);
    let first = ledger.ask(job, Transaction);
    assert_eq!(ledger.time_out(first, job), Expiry::BehindWork);
    assert_eq!(ledger.expire(first, job, ledger.progress, true), Expiry::Failed);
}

#[test]
fn working_read() {
    let [job, other] = &jobs();
    for (has_committed, expiry) in [(true, Expiry::BehindWork), (false, Expiry::Failed)] {
        let mut ledger = fixed(3);
        ledger.ask(other, Read);
        ledger.ask(job, Read);
        let transaction = ledger.ask(job, Transaction);
        let read = ledger.ask(job, Read);
        if has_committed {
            ledger.remove(transaction);
        }
        assert_eq!(ledger.time_out(read, job), expiry);
    }
}

#[test]
fn overdue_read() {
    let [job] = &jobs();
    let mut ledger = fixed(3);
    let [.., third] = [(); 3].map(|()| ledger.ask(job, Read));
    assert!(!ledger.has_lent(third));
    ledger.time_out(third, job);
    assert!(ledger.has_lent(third));
    ledger.remove(third);
    let next = ledger.ask(job, Read);
    assert!(ledger.has_lent(next));
}

#[test]
fn nested_reads() {
    let [job, other] = &jobs();
    let mut ledger = fixed(2);
    let [outer, inner] = [(); 2].map(|()| ledger.ask(job, Read));
    ledger.time_out(inner, job);
    ledger.remove(inner);
    ledger.remove(outer);
    let reads = [(); 2].map(|()| ledger.ask(other, Read));
    assert_eq!(ledger.lent_of(reads), 2);
}

#[test]
fn one_victim() {
    let [job, other] = &jobs();
    let mut ledger = fixed(2);
    let [.., first, second] = [job, other, job, other].map(|it| ledger.ask(it, Transaction));
    let before = ledger.progress;
    assert_eq!(ledger.expire(first, job, before, false), Expiry::Failed);
    assert_eq!(ledger.expire(second, other, before, false), Expiry::Advanced);
}

#[test]
fn early_victim() {
    let [job, other] = &jobs();
    let mut ledger = fixed(2);
    let [outer, _] = [job, other].map(|it| ledger.ask(it, Transaction));
    let session = Weak::<OpenTransaction>::new();
    ledger.hand_over(outer, Some(IdleTimeout { timeout: Duration::MAX, session }));
    let inner = ledger.ask(job, Read);
    assert!(ledger.deadlocked_around(inner, false).is_empty());
    ledger.ask(other, Read);
    assert_eq!(ledger.deadlocked_around(inner, false).len(), 1);
}
