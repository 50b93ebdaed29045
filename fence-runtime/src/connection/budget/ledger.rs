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
    /// Dropping it refuses the request.
    grant: oneshot::Sender<()>,
}

struct Loan {
    job: Job,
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
        access: Access,
        grant: oneshot::Sender<()>,
    ) -> Ticket {
        let may_use_reserve = self.loans.values().any(|it| it.job == job && it.unlocks_reserve);
        let priority = match access {
            Access::Read if may_use_reserve => Priority::Reserve,
            Access::Read if self.holds(job, Access::Transaction) => Priority::InsideTransaction,
            _ => Priority::Normal,
        };
        self.tickets += 1;
        let ticket = Ticket { priority, number: self.tickets, access };
        self.queue(access).insert(ticket, Request { job, grant });
        self.serve();
        ticket
    }

    /// Withdraws a request, or returns its connection.
    pub(super) fn remove(&mut self, ticket: Ticket) {
        self.queue(ticket.access).remove(&ticket);
        if let Some(loan) = self.loans.get(&ticket) {
            self.transaction_progress += 1;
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

    /// Whether a job holds a read and waits for no connection, so that it should end by itself.
    pub(super) fn has_working_reader(&self) -> bool {
        self.holders(Access::Read).any(|job| self.requests().all(|(_, it)| it.job != job))
    }

    /// For a request that would otherwise time out. False: no connection is free.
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

    /// Every holder waits for another connection. The latest of their requests gets the reserve if
    /// that is free. Otherwise it fails, so that its job frees connections for the others.
    fn end_deadlock(&mut self) {
        let is_holder = |job: Job| self.loans.values().any(|loan| loan.job == job);
        let of_holders = self.requests().filter(|(_, request)| is_holder(request.job));
        let Some((&ticket, _)) = of_holders.max_by_key(|(ticket, _)| ticket.number) else { return };
        if self.free() > 0 {
            self.grant(ticket);
        } else if let Some(refused) = self.queue(ticket.access).remove(&ticket) {
            self.unblock(refused.job);
        }
    }

    fn grant(&mut self, ticket: Ticket) {
        if let Some(Request { job, grant }) = self.queue(ticket.access).remove(&ticket) {
            let loan = Loan { job, state: LoanState::InTransit, unlocks_reserve: false };
            self.loans.insert(ticket, loan);
            // If the request is being cancelled, the drop of its permit returns the loan.
            let _ = grant.send(());
        }
    }

    /// Reads leave one connection to transactions, unless there is only one.
    fn has_room_for_read(&self) -> bool {
        self.holders(Access::Read).count() < self.size.saturating_sub(1).max(1)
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
