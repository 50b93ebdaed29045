//! Which jobs hold a pool's connections, and which request is served next. It has no I/O or clock.

use std::collections::BTreeMap;

use tokio::sync::oneshot;

use crate::model::lease::OwnerToken;

/// A run, after the runs that it is nested in. Each of them waits while that run waits.
pub(super) type Job = Vec<OwnerToken>;

/// What a connection is needed for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Access {
    Read,
    Transaction,
}

/// Identifies a request. The least ticket that fits is served first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Ticket {
    priority: Priority,
    number: u64,
    access: Access,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Priority {
    /// A read that may take the connection which is reserved for transactions.
    Reserve,
    /// A read of a job whose open transaction may be waiting for it.
    InsideTransaction,
    Normal,
}

struct Request {
    job: Job,
    /// The loans that its job was using when it was made. They may be kept until it is served. The
    /// job's other loans belong to concurrent branches.
    inside: Vec<Ticket>,
    grant: oneshot::Sender<()>,
}

struct Loan {
    job: Job,
    /// Until then, the job's code cannot make a request that is inside this loan.
    is_handed_over: bool,
    /// Its job has waited a whole timeout for a further connection. That job's next reads may take
    /// the reserve without such a wait.
    has_timed_out: bool,
}

impl Loan {
    /// Whether one of the job's runs holds it.
    fn belongs_to(&self, job: &Job) -> bool {
        job.starts_with(&self.job)
    }
}

/// Counts the events that have brought each queue's requests closer to their turn.
#[derive(Clone, Copy, Default)]
pub(super) struct Progress {
    reads: u64,
    transactions: u64,
}

/// What becomes of a request that has waited for a whole timeout.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Expiry {
    /// It is closer to its turn, or has been served.
    Advanced,
    /// It keeps waiting for a read that should end by itself.
    BehindRead,
    Failed,
}

#[derive(Default)]
pub(super) struct Ledger {
    pub(super) size: usize,
    loans: BTreeMap<Ticket, Loan>,
    reads: BTreeMap<Ticket, Request>,
    transactions: BTreeMap<Ticket, Request>,
    tickets: u64,
    /// A read that has timed out, and gets the reserve as soon as that is free.
    overdue: Option<Ticket>,
    /// A timeout has shown that jobs nest their reads. Until then, a second read may also belong to
    /// a concurrent branch, and lending it the reserve would leave none for the branches' writes.
    has_nested_reads: bool,
    pub(super) progress: Progress,
}

impl Ledger {
    pub(super) fn request(
        &mut self,
        job: Job,
        access: Access,
        grant: oneshot::Sender<()>,
    ) -> Ticket {
        let may_enclose = |loan: &Loan| loan.belongs_to(&job) && loan.is_handed_over;
        let enclosing = self.loans.iter().filter(|(_, loan)| may_enclose(loan));
        let inside = enclosing.map(|(ticket, _)| *ticket).collect();
        let may_use_reserve = self.loans.values().any(|it| it.belongs_to(&job) && it.has_timed_out);
        let request = Request { job, inside, grant };
        let priority = match access {
            Access::Read if may_use_reserve => Priority::Reserve,
            Access::Read if self.is_inside_transaction(&request) => Priority::InsideTransaction,
            _ => Priority::Normal,
        };
        self.tickets += 1;
        let ticket = Ticket { priority, number: self.tickets, access };
        self.queue(access).insert(ticket, request);
        self.serve();
        ticket
    }

    /// Withdraws a request, or returns its connection.
    pub(super) fn remove(&mut self, ticket: Ticket) {
        self.dequeue(ticket);
        if let Some(loan) = self.loans.get(&ticket) {
            self.progress.transactions += 1;
            if ticket.access == Access::Read || self.has_room_for_read() || self.streams(&loan.job)
            {
                self.progress.reads += 1;
            }
            self.loans.remove(&ticket);
        }
        self.serve();
    }

    pub(super) fn hand_over(&mut self, ticket: Ticket) {
        if let Some(loan) = self.loans.get_mut(&ticket) {
            loan.is_handed_over = true;
        }
    }

    pub(super) fn free(&self) -> usize {
        self.size.saturating_sub(self.loans.len())
    }

    /// Handles the timeout of a request, which started at the progress `before`. If it
    /// `is_stalled`, it has already waited behind a read for as long as it may.
    pub(super) fn expire(
        &mut self,
        ticket: Ticket,
        job: &Job,
        before: Progress,
        is_stalled: bool,
    ) -> Expiry {
        let transactions_advance = self.progress.transactions != before.transactions;
        let has_advanced = match ticket.access {
            Access::Read => self.progress.reads != before.reads,
            Access::Transaction => transactions_advance,
        };
        if has_advanced || self.loans.contains_key(&ticket) {
            return Expiry::Advanced;
        }
        if !is_stalled && self.is_behind_working_read(ticket) {
            return Expiry::BehindRead;
        }
        self.note_timeout(job);
        if self.free() == 0 && !transactions_advance {
            return Expiry::Failed;
        }
        // Another job's first read would only add one more holder that waits for its second.
        let nested = self.first_nested_read();
        self.has_nested_reads |= nested.is_some();
        self.overdue.get_or_insert(nested.unwrap_or(ticket));
        self.serve();
        Expiry::Advanced
    }

    /// The job now fails or gets the reserve, and should soon return its connections. So the other
    /// requests of a deadlock get one more timeout instead of failing with it.
    fn note_timeout(&mut self, job: &Job) {
        for loan in self.loans.values_mut().filter(|it| it.belongs_to(job) && !it.has_timed_out) {
            loan.has_timed_out = true;
            self.progress.reads += 1;
            self.progress.transactions += 1;
        }
    }

    /// Whether the job's commits show that its read is getting closer to its end. They do not if
    /// it waits for another read: they may then be a heartbeat beside that wait.
    fn streams(&self, job: &Job) -> bool {
        let is_waiting = |read: &Loan| self.reads.values().any(|it| read.belongs_to(&it.job));
        self.open_reads().any(|read| read.belongs_to(job) && !is_waiting(read))
    }

    /// Whether a request may outwait its timeout, because some read needs no further connection
    /// and should end by itself. One inside a transaction may not, because that holds locks.
    fn is_behind_working_read(&self, ticket: Ticket) -> bool {
        let request = self.reads.get(&ticket).or(self.transactions.get(&ticket));
        !request.is_some_and(|it| self.is_inside_transaction(it)) && self.has_working_read()
    }

    fn has_working_read(&self) -> bool {
        let is_working = |read: &Ticket| self.requests().all(|it| !it.inside.contains(read));
        let mut reads = self.loans.keys().filter(|loan| loan.access == Access::Read);
        reads.any(is_working)
    }

    fn serve(&mut self) {
        while let Some(ticket) = self.next_in_turn() {
            self.grant(ticket);
        }
    }

    fn next_in_turn(&self) -> Option<Ticket> {
        if self.free() == 0 {
            return None;
        }
        let fits = |read: &&Ticket| read.priority == Priority::Reserve || self.has_room_for_read();
        let read = self.reads.keys().next().filter(fits);
        let first = read.into_iter().chain(self.transactions.keys().next()).min().copied();
        match self.overdue.or(first) {
            None if self.has_nested_reads && !self.has_working_read() => self.first_nested_read(),
            next => next,
        }
    }

    /// The first waiting read that is inside exactly one open loan.
    fn first_nested_read(&self) -> Option<Ticket> {
        let is_nested =
            |it: &Request| matches!(&*it.inside, [loan] if self.loans.contains_key(loan));
        self.reads.iter().find(|(_, request)| is_nested(request)).map(|(ticket, _)| *ticket)
    }

    fn grant(&mut self, ticket: Ticket) {
        if let Some(Request { job, grant, .. }) = self.dequeue(ticket) {
            let loan = Loan { job, is_handed_over: false, has_timed_out: false };
            self.loans.insert(ticket, loan);
            // If the request is being cancelled, the drop of its permit returns the loan.
            let _ = grant.send(());
        }
    }

    /// Reads leave one connection to transactions, unless there is only one.
    fn has_room_for_read(&self) -> bool {
        self.open_reads().count() < self.size.saturating_sub(1).max(1)
    }

    fn is_inside_transaction(&self, request: &Request) -> bool {
        let mut open = request.inside.iter().filter(|loan| self.loans.contains_key(loan));
        open.any(|loan| loan.access == Access::Transaction)
    }

    fn open_reads(&self) -> impl Iterator<Item = &Loan> {
        let reads = self.loans.iter().filter(|(ticket, _)| ticket.access == Access::Read);
        reads.map(|(_, loan)| loan)
    }

    fn requests(&self) -> impl Iterator<Item = &Request> {
        self.reads.values().chain(self.transactions.values())
    }

    fn dequeue(&mut self, ticket: Ticket) -> Option<Request> {
        self.overdue.take_if(|overdue| *overdue == ticket);
        self.queue(ticket.access).remove(&ticket)
    }

    fn queue(&mut self, access: Access) -> &mut BTreeMap<Ticket, Request> {
        match access {
            Access::Read => &mut self.reads,
            Access::Transaction => &mut self.transactions,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Access::*, *};

    fn request(ledger: &mut Ledger, job: &Job, access: Access) -> Ticket {
        let ticket = ledger.request(job.clone(), access, oneshot::channel().0);
        ledger.hand_over(ticket);
        ticket
    }

    #[test]
    fn a_transaction_that_has_ended_shortens_no_wait() {
        let ledger = &mut Ledger { size: 2, ..Ledger::default() };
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
            let ledger = &mut Ledger { size: 2, ..Ledger::default() };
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
}
