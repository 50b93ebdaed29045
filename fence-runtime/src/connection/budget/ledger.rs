//! Which jobs hold a pool's connections, and which request is served next. It has no I/O or clock.

use std::collections::BTreeMap;

use tokio::sync::oneshot;

use crate::model::lease::OwnerToken;

/// A run together with the runs that are nested in it, given by the owner token of the outermost.
pub(super) type Job = OwnerToken;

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
    pub(super) access: Access,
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
    run: OwnerToken,
    /// The loans that its run or the outermost run was using when it was made. They may be kept
    /// until it is served. The job's other loans belong to concurrent branches.
    inside: Vec<Ticket>,
    /// Dropping it refuses the request.
    grant: oneshot::Sender<()>,
}

struct Loan {
    job: Job,
    run: OwnerToken,
    state: LoanState,
    /// Its job has already waited a whole timeout for a further read, and need not do so again.
    unlocks_reserve: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum LoanState {
    /// Its transaction is beginning or ending, which can continue in the background.
    InTransit,
    /// Only its job can return it.
    WithJob,
    /// The same, and that job cannot continue without another connection.
    Blocked,
}

#[derive(Default)]
pub(super) struct Ledger {
    pub(super) size: usize,
    loans: BTreeMap<Ticket, Loan>,
    reads: BTreeMap<Ticket, Request>,
    transactions: BTreeMap<Ticket, Request>,
    tickets: u64,
    /// How many returned connections have brought the waiting reads closer to their turn.
    read_progress: u64,
    /// The same for the waiting transactions.
    transaction_progress: u64,
}

impl Ledger {
    pub(super) fn request(
        &mut self,
        job: Job,
        run: OwnerToken,
        access: Access,
        grant: oneshot::Sender<()>,
    ) -> Ticket {
        let may_enclose = |loan: &Loan| {
            (loan.run == run || loan.run == job) && loan.state != LoanState::InTransit
        };
        let enclosing = self.loans.iter().filter(|(_, loan)| may_enclose(loan));
        let inside = enclosing.map(|(ticket, _)| *ticket).collect();
        let request = Request { job, run, inside, grant };
        let may_use_reserve = self.loans.values().any(|it| it.job == job && it.unlocks_reserve);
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
        self.queue(ticket.access).remove(&ticket);
        if let Some(loan) = self.loans.get(&ticket) {
            self.transaction_progress += 1;
            // While reads are at their limit, only a reader's work brings the next read closer.
            if self.has_room_for_read() || self.holds(loan.job, Access::Read) {
                self.read_progress += 1;
            }
            self.loans.remove(&ticket);
        }
        self.serve();
    }

    pub(super) fn set_state(&mut self, ticket: Ticket, state: LoanState) {
        if let Some(loan) = self.loans.get_mut(&ticket) {
            loan.state = state;
        }
    }

    pub(super) fn block(&mut self, job: Job) {
        self.change_states(job, LoanState::WithJob, LoanState::Blocked);
        self.serve();
    }

    pub(super) fn unblock(&mut self, job: Job) {
        self.change_states(job, LoanState::Blocked, LoanState::WithJob);
    }

    pub(super) fn free(&self) -> usize {
        self.size.saturating_sub(self.loans.len())
    }

    /// A counter that changes for as long as the queue of these requests is advancing.
    pub(super) fn progress(&self, access: Access) -> u64 {
        match access {
            Access::Read => self.read_progress,
            Access::Transaction => self.transaction_progress,
        }
    }

    /// Whether a request may outwait its timeout, because some read needs no further connection
    /// and should end by itself. One inside a transaction may not, because that holds locks.
    pub(super) fn is_behind_working_read(&self, ticket: Ticket) -> bool {
        let request = self.reads.get(&ticket).or(self.transactions.get(&ticket));
        let is_working = |read: &Ticket| self.requests().all(|(_, it)| !it.inside.contains(read));
        let mut reads = self.loans.keys().filter(|loan| loan.access == Access::Read);
        !request.is_some_and(|it| self.is_inside_transaction(it)) && reads.any(is_working)
    }

    /// Serves a request that would otherwise time out, and lets its job's further reads use the
    /// reserve without that wait. False: no connection is free.
    pub(super) fn grant_reserve(&mut self, ticket: Ticket, job: Job) -> bool {
        if self.free() > 0 {
            for loan in self.loans.values_mut().filter(|loan| loan.job == job) {
                loan.unlocks_reserve = true;
            }
            self.grant(ticket);
        }
        self.loans.contains_key(&ticket)
    }

    fn serve(&mut self) {
        while let Some(ticket) = self.next_in_turn() {
            self.grant(ticket);
        }
        if self.loans.values().all(|loan| loan.state == LoanState::Blocked) {
            self.end_deadlock();
        }
    }

    fn next_in_turn(&self) -> Option<Ticket> {
        if self.free() == 0 {
            return None;
        }
        let fits = |read: &&Ticket| read.priority == Priority::Reserve || self.has_room_for_read();
        let read = self.reads.keys().next().filter(fits);
        read.into_iter().chain(self.transactions.keys().next()).min().copied()
    }

    /// Every holder waits for another connection. The most deeply nested of their requests gets the
    /// reserve if that is free. Otherwise it fails, so that its job frees connections.
    fn end_deadlock(&mut self) {
        let is_holder = |job: Job| self.loans.values().any(|loan| loan.job == job);
        let of_holders = self.requests().filter(|(_, request)| is_holder(request.job));
        let deepest = of_holders.max_by_key(|(ticket, request)| {
            (self.is_inside_transaction(request), request.inside.len(), ticket.number)
        });
        let Some((&ticket, _)) = deepest else { return };
        if self.free() > 0 {
            self.grant(ticket);
        } else if let Some(refused) = self.queue(ticket.access).remove(&ticket) {
            self.unblock(refused.job);
        }
    }

    fn grant(&mut self, ticket: Ticket) {
        if let Some(Request { job, run, grant, .. }) = self.queue(ticket.access).remove(&ticket) {
            let loan = Loan { job, run, state: LoanState::InTransit, unlocks_reserve: false };
            self.loans.insert(ticket, loan);
            // If the request is being cancelled, the drop of its permit returns the loan.
            let _ = grant.send(());
        }
    }

    /// Reads leave one connection to transactions, unless there is only one.
    fn has_room_for_read(&self) -> bool {
        self.holders(Access::Read).count() < self.size.saturating_sub(1).max(1)
    }

    fn is_inside_transaction(&self, request: &Request) -> bool {
        let mut open = request.inside.iter().filter(|loan| self.loans.contains_key(loan));
        open.any(|loan| loan.access == Access::Transaction)
    }

    fn change_states(&mut self, job: Job, from: LoanState, to: LoanState) {
        for loan in self.loans.values_mut().filter(|loan| loan.job == job && loan.state == from) {
            loan.state = to;
        }
    }

    fn holds(&self, job: Job, access: Access) -> bool {
        self.holders(access).any(|holder| holder == job)
    }

    fn holders(&self, access: Access) -> impl Iterator<Item = Job> {
        let loans = self.loans.iter().filter(move |(ticket, _)| ticket.access == access);
        loans.map(|(_, loan)| loan.job)
    }

    fn requests(&self) -> impl Iterator<Item = (&Ticket, &Request)> {
        self.reads.iter().chain(&self.transactions)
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
    use tokio::sync::oneshot::{Receiver, error::TryRecvError};

    use super::{Access::*, *};

    fn request(ledger: &mut Ledger, job: Job, access: Access) -> (Ticket, Receiver<()>) {
        let (grant, response) = oneshot::channel();
        let ticket = ledger.request(job, job, access, grant);
        ledger.set_state(ticket, LoanState::WithJob);
        (ticket, response)
    }

    #[test]
    fn a_transaction_that_has_ended_shortens_no_wait() {
        let ledger = &mut Ledger { size: 2, ..Ledger::default() };
        let job = Job::fresh();
        request(ledger, Job::fresh(), Read);
        let (transaction, _) = request(ledger, job, Transaction);
        let (read, _) = request(ledger, job, Read);
        ledger.remove(transaction);
        assert!(ledger.is_behind_working_read(read));
    }

    #[test]
    fn a_read_inside_a_transaction_gives_way_to_a_streaming_job() {
        let ledger = &mut Ledger { size: 2, ..Ledger::default() };
        let [streams, nests] = [(); 2].map(|()| Job::fresh());
        request(ledger, streams, Read);
        let (transaction, _) = request(ledger, nests, Transaction);
        let (ticket, mut nested) = request(ledger, nests, Read);
        assert!(!ledger.is_behind_working_read(ticket));

        let (_, mut write) = request(ledger, streams, Transaction);
        ledger.block(nests);
        assert_eq!(nested.try_recv(), Err(TryRecvError::Empty));
        ledger.block(streams);
        assert_eq!(nested.try_recv(), Err(TryRecvError::Closed));
        ledger.remove(transaction);
        assert_eq!(write.try_recv(), Ok(()));
    }
}
