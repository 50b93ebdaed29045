//! Which jobs hold a pool's connections, and which request is served next. It has no I/O or clock.

use std::collections::BTreeMap;

use tokio::sync::oneshot;

use super::{IdleTimeout, Size};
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
    /// Its job already had a connection, so it does not count against the shared ones.
    is_further: bool,
    idle_timeout: Option<IdleTimeout>,
}

impl Loan {
    /// Whether one of the job's runs holds it.
    fn belongs_to(&self, job: &Job) -> bool {
        job.starts_with(&self.job)
    }
}

/// A count of events for each queue.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Progress {
    reads: u64,
    transactions: u64,
}

impl Progress {
    fn of(self, access: Access) -> u64 {
        match access {
            Access::Read => self.reads,
            Access::Transaction => self.transactions,
        }
    }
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
    pub(super) size: Size,
    /// A job has stalled, so the pool opens further connections when jobs want them.
    may_grow: bool,
    /// How many connections the pool has, idle or in use.
    open: usize,
    loans: BTreeMap<Ticket, Loan>,
    reads: BTreeMap<Ticket, Request>,
    transactions: BTreeMap<Ticket, Request>,
    tickets: u64,
    /// A read that has timed out, and gets the reserve as soon as that is free.
    overdue: Option<Ticket>,
    /// A timeout has shown that jobs nest their reads. Until then, a second read may also belong to
    /// a concurrent branch, and lending it the reserve would leave none for the branches' writes.
    has_nested_reads: bool,
    /// The events that have brought each queue's requests closer to their turn.
    pub(super) progress: Progress,
    /// The requests that each queue has served.
    pub(super) served: Progress,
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
            if ticket.access == Access::Read || self.streams(&loan.job) {
                self.progress.reads += 1;
            }
        }
        if self.loans.remove(&ticket).is_some_and(|loan| loan.is_further) {
            self.free_a_shared_connection();
        }
        self.serve();
    }

    /// A job's second shared loan takes the place of a further one that has ended. Otherwise its
    /// long reads could keep the shared connections while its short writes use the further ones.
    fn free_a_shared_connection(&mut self) {
        let mut holders: Vec<&Job> = Vec::new();
        for (ticket, loan) in self.loans.iter_mut().filter(|(_, loan)| !loan.is_further) {
            let is_second = holders.iter().any(|holder| loan.job.starts_with(holder));
            if is_second && self.size.grows_for(ticket.access) {
                loan.is_further = true;
                return;
            }
            holders.push(&loan.job);
        }
    }

    pub(super) fn hand_over(&mut self, ticket: Ticket, idle_timeout: Option<IdleTimeout>) {
        if let Some(loan) = self.loans.get_mut(&ticket) {
            loan.is_handed_over = true;
            loan.idle_timeout = idle_timeout;
        }
    }

    pub(super) fn free(&self) -> usize {
        self.capacity().saturating_sub(self.loans.len())
    }

    /// A further connection is lent only once it is open. Otherwise a read whose connection the
    /// server refuses would take the idle one that is reserved for transactions.
    pub(super) fn capacity(&self) -> usize {
        let most = if self.may_grow { self.size.most() } else { self.size.shared };
        self.open.clamp(self.size.shared, most)
    }

    pub(super) fn set_open(&mut self, open: usize) {
        if std::mem::replace(&mut self.open, open) != open {
            self.serve();
        }
    }

    /// Allows growth if a further connection could serve this request, and its queue has served
    /// none since `before`. Returns true only the first time.
    pub(super) fn allow_growth(&mut self, ticket: Ticket, before: Progress) -> bool {
        let is_stalled = self.served.of(ticket.access) == before.of(ticket.access);
        let is_further = self.waiting(ticket).is_some_and(|it| self.is_further(ticket, it));
        let starts = is_stalled && is_further && !self.may_grow;
        if starts {
            self.may_grow = true;
            self.serve();
        }
        starts
    }

    /// Whether a request waits only because too few connections are open.
    pub(super) fn wants_another_for(&self, ticket: Ticket) -> bool {
        let fits =
            |it: &Request| self.has_shared_room(ticket.access) || self.is_further(ticket, it);
        self.can_grow() && self.waiting(ticket).is_some_and(fits)
    }

    pub(super) fn can_grow(&self) -> bool {
        self.may_grow && self.capacity() < self.size.most()
    }

    pub(super) fn lent(&self) -> usize {
        self.loans.len()
    }

    /// If every holder seems to wait for another connection: the idle timeouts of the transactions
    /// in which this request is the first to wait. The request may belong to a concurrent branch
    /// instead, so there are none unless its failure could help another job.
    ///
    /// If the pool `has_long_stalled`, a transaction without a request counts as waiting too,
    /// because a row lock of the others may block it.
    pub(super) fn deadlocked_around(
        &self,
        ticket: Ticket,
        has_long_stalled: bool,
    ) -> Vec<IdleTimeout> {
        let Some(request) = self.waiting(ticket) else { return Vec::new() };
        let is_alone = self.loans.values().all(|loan| loan.belongs_to(&request.job));
        if is_alone || !self.is_inside_transaction(request) {
            return Vec::new();
        }
        let mut timeouts = Vec::new();
        for (held, loan) in &self.loans {
            let mut waiting = self.reads.iter().chain(&self.transactions);
            match waiting.find(|(_, request)| request.inside.contains(held)) {
                // A job that opens several reads at once may keep this one until it has them all.
                None if held.access == Access::Read && self.waits_for_read(loan) => {}
                None if held.access == Access::Transaction && has_long_stalled => {}
                None => return Vec::new(),
                Some((first, _)) if *first == ticket => timeouts.extend(loan.idle_timeout.clone()),
                Some(_) => {}
            }
        }
        timeouts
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
        let has_advanced = self.progress.of(ticket.access) != before.of(ticket.access);
        if has_advanced || self.loans.contains_key(&ticket) {
            return Expiry::Advanced;
        }
        if !is_stalled && self.is_behind_working_read(ticket) {
            return Expiry::BehindRead;
        }
        self.note_timeout(job);
        if self.free() == 0 && !transactions_advance {
            self.dequeue(ticket);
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
        self.open_reads().any(|read| read.belongs_to(job) && !self.waits_for_read(read))
    }

    fn waits_for_read(&self, holder: &Loan) -> bool {
        self.reads.values().any(|request| holder.belongs_to(&request.job))
    }

    /// Whether a request may outwait its timeout, because some read needs no further connection
    /// and should end by itself. One inside a transaction may not, because that holds locks.
    fn is_behind_working_read(&self, ticket: Ticket) -> bool {
        !self.waiting(ticket).is_some_and(|it| self.is_inside_transaction(it))
            && self.has_working_read()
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
        let read = match self.reads.keys().next() {
            Some(read) if read.priority == Priority::Reserve => Some(*read),
            Some(_) if self.open_reads().count() < most_reads(self.capacity()) => {
                self.first_within_share(Access::Read)
            }
            _ => None,
        };
        let first = read.into_iter().chain(self.first_within_share(Access::Transaction)).min();
        match self.overdue.or(first) {
            None if self.has_nested_reads && !self.has_working_read() => self.first_nested_read(),
            next => next,
        }
    }

    /// The first request for which a shared connection is free, or that may have a further one.
    fn first_within_share(&self, access: Access) -> Option<Ticket> {
        let queue = match access {
            Access::Read => &self.reads,
            Access::Transaction => &self.transactions,
        };
        let (first, _) = queue.first_key_value()?;
        if self.has_shared_room(access) {
            return Some(*first);
        }
        if !self.has_further_room(access) {
            return None;
        }
        queue.iter().find(|(_, request)| self.is_of_holder(request)).map(|(ticket, _)| *ticket)
    }

    fn has_shared_room(&self, access: Access) -> bool {
        let shared = || self.loans.iter().filter(|(_, loan)| !loan.is_further);
        let reads = shared().filter(|(held, _)| held.access == Access::Read);
        shared().count() < self.size.shared
            && (access == Access::Transaction || reads.count() < most_reads(self.size.shared))
    }

    fn has_further_room(&self, access: Access) -> bool {
        self.size.grows_for(access)
            && self.loans.values().filter(|loan| loan.is_further).count() < self.size.further
    }

    fn is_of_holder(&self, request: &Request) -> bool {
        self.loans.values().any(|loan| loan.belongs_to(&request.job))
    }

    fn is_further(&self, ticket: Ticket, request: &Request) -> bool {
        self.has_further_room(ticket.access) && self.is_of_holder(request)
    }

    /// The first waiting read that is inside exactly one open loan.
    fn first_nested_read(&self) -> Option<Ticket> {
        let is_nested =
            |it: &Request| matches!(&*it.inside, [loan] if self.loans.contains_key(loan));
        self.reads.iter().find(|(_, request)| is_nested(request)).map(|(ticket, _)| *ticket)
    }

    fn grant(&mut self, ticket: Ticket) {
        let Some(request) = self.dequeue(ticket) else { return };
        let loan = Loan {
            is_further: self.is_further(ticket, &request),
            job: request.job,
            is_handed_over: false,
            has_timed_out: false,
            idle_timeout: None,
        };
        self.loans.insert(ticket, loan);
        match ticket.access {
            Access::Read => self.served.reads += 1,
            Access::Transaction => self.served.transactions += 1,
        }
        // If the request is being cancelled, the drop of its permit returns the loan.
        let _ = request.grant.send(());
    }

    fn is_inside_transaction(&self, request: &Request) -> bool {
        let mut open = request.inside.iter().filter(|loan| self.loans.contains_key(loan));
        open.any(|loan| loan.access == Access::Transaction)
    }

    fn open_reads(&self) -> impl Iterator<Item = &Loan> {
        let reads = self.loans.iter().filter(|(ticket, _)| ticket.access == Access::Read);
        reads.map(|(_, loan)| loan)
    }

    fn waiting(&self, ticket: Ticket) -> Option<&Request> {
        self.reads.get(&ticket).or(self.transactions.get(&ticket))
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

/// Reads leave one connection to transactions, unless there is only one.
fn most_reads(connections: usize) -> usize {
    connections.saturating_sub(1).max(1)
}

#[cfg(test)]
mod tests;
