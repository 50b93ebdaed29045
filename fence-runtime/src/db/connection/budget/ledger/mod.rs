//! Which jobs hold a pool's connections, and which request is served next. It has no I/O or clock.
//!
//! Jobs queue for the *shared* connections. A *holder* is a job that has one. Only a holder or a
//! displaced job can get a *further* connection. Each rule below has a test of the same name in
//! `tests.rs`. Add no rule for another shape of job: it needs an explicit `fenced_connections`.
//!
//! | order of requests | rule |
//! |---|---|
//! | `first_come` | Requests are served in the order of their arrival. |
//! | `reserve` | Reads leave one connection to transactions, so a job can write while it streams. |
//! | `locks_first` | A read inside a transaction goes first, because that transaction holds locks. |
//!
//! | `further.rs` | rule |
//! |---|---|
//! | `stall_first` | The pool does not grow until the queue of such a request has stalled. |
//! | `open_first` | A further connection is lent only once the server has accepted it. |
//! | `closure` | A transaction's closure gets one further connection of each kind. |
//! | `pair` | A holder gets a transaction for each of its reads, and a read for each transaction. |
//! | `lone_second` | A holder gets a second connection of one kind, unless it waits for several. |
//! | `displaced` | A job's only read or transaction gets one of two, if other jobs stall it. |
//! | `any_read` | Without a pooler, every read of a holder can be a further one. |
//! | `make_room` | Such reads do not keep the shared connections from other jobs. |
//! | `fan_out` | Other requests take turns, except by the next five rules. |
//! | `unpolled_branch` | A job that leaves a served branch unpolled gets all its requests. |
//! | `unused_read` | A job that leaves a read unused gets its other reads. |
//! | `idle_transaction` | An idle transaction gets the requests that may be nested in it. |
//! | `expiring_transaction` | If the server is about to end it, its job gets all its requests. |
//! | `last_resort` | A holder's request gets a further connection instead of failing. |
//! | `one_writer` | On SQLite, only reads get further connections. |
//!
//! | `timeouts.rs` | rule |
//! |---|---|
//! | `progress` | A request does not time out while its queue advances. |
//! | `heartbeat` | A commit advances the queue of reads only if its job is streaming. |
//! | `holds_nothing` | A job that holds nothing waits on, because its failure would help no other. |
//! | `working_read` | So does a request behind a long read, unless it is inside a transaction. |
//! | `overdue_read` | A read that times out gets the reserve, as do its job's later reads. |
//! | `nested_reads` | After a nested read has timed out, such reads get the reserve without a wait. |
//! | `one_victim` | A deadlock fails one request at a time. |
//! | `early_victim` | It does so before the server ends the idle transactions of several jobs. |

mod further;
#[cfg(test)]
mod tests;
mod timeouts;

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque, hash_map::Entry};

use tokio::{sync::oneshot, time::Instant};

pub(super) use self::timeouts::Expiry;
use super::{IdleTimeout, Size};
use crate::base::model::lease::OwnerToken;

/// A run, after the runs that it is nested in. Each of them waits while that run waits.
pub(crate) type Job = Vec<OwnerToken>;

/// What a connection is needed for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Access {
    Read,
    Transaction,
}

/// Identifies a request. The least ticket that fits is served first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Ticket {
    priority: Priority,
    number: u64,
    access: Access,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Priority {
    /// A read that may take the connection which is reserved for transactions.
    Reserve,
    /// A read of a job whose open transaction may be waiting for it.
    InsideTransaction,
    Normal,
}

struct ConnectionRequest {
    job: Job,
    /// The loans that its job was using when it was made. They may be kept until it is served. The
    /// job's other loans belong to concurrent branches.
    inside: Vec<Ticket>,
    /// The transaction whose closure has made this request.
    closure: Option<Ticket>,
    /// It would have failed, so it may have a further connection even if its job fans out.
    is_last_resort: bool,
    /// Its queue has served nothing between two of its checks.
    has_stalled: bool,
    /// Since its last timeout, its job has returned a loan that bypassed the queue.
    has_own_progress: bool,
    grant: oneshot::Sender<()>,
}

/// What the requests of one fan-out have in common.
#[derive(PartialEq, Eq, Hash)]
struct Group {
    job: Job,
    access: Access,
    priority: Priority,
    closure: Option<Ticket>,
    is_last_resort: bool,
}

impl Group {
    fn of(ticket: Ticket, request: &ConnectionRequest) -> Self {
        let Ticket { access, priority, .. } = ticket;
        let ConnectionRequest { closure, is_last_resort, .. } = *request;
        Self { job: request.job.clone(), access, priority, closure, is_last_resort }
    }
}

struct Loan {
    job: Job,
    stage: Stage,
    /// Its job has waited a whole timeout for a further connection. That job's next reads may take
    /// the reserve without such a wait.
    has_timed_out: bool,
    /// It does not count against the shared connections.
    is_further: bool,
    /// It is a further one only because other jobs had the shared connections.
    is_displaced: bool,
    /// It is displaced, or a further loan of a job with such a loan. Its return brings no other
    /// job closer to its turn, so it neither hides their stall nor puts off their timeouts.
    bypasses_queue: bool,
    /// The transaction whose closure has requested this loan.
    closure: Option<Ticket>,
    /// It is a transaction with a closure, so the requests that are nested in it are known.
    runs_closure: bool,
    idle_timeout: Option<IdleTimeout>,
    activity: Activity,
    /// When a waiting request of its job next checks `activity`.
    check_at: Option<Instant>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// The waiting request has not been polled since.
    Granted,
    Opening,
    /// Only now can the job's code make a request that is inside this loan.
    HandedOver,
}

/// Whether a job has stopped using a connection. A transaction does not return to `Working`, so a
/// loop of nested transactions in it waits only once.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Activity {
    Working,
    /// The job has sent no query yet, so it is probably opening several reads at once.
    UnusedRead,
    IdleTransaction,
    /// The server is about to end the transaction because it is idle.
    ExpiringTransaction,
}

impl Loan {
    /// Whether one of the job's runs holds it.
    fn belongs_to(&self, job: &Job) -> bool {
        job.starts_with(&self.job)
    }
}

/// A count of events for each queue.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Progress {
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

#[derive(Default)]
pub(crate) struct Ledger {
    pub(crate) size: Size,
    /// A job has stalled, so the pool opens further connections when jobs want them.
    may_grow: bool,
    /// How many connections the pool has, idle or in use.
    open: usize,
    loans: BTreeMap<Ticket, Loan>,
    reads: BTreeMap<Ticket, ConnectionRequest>,
    transactions: BTreeMap<Ticket, ConnectionRequest>,
    /// An index of both queues, so that a search need not visit thousands of equal requests.
    groups: HashMap<Group, BTreeSet<Ticket>>,
    tickets: u64,
    /// The latest jobs that have left a served branch unpolled. Their branches cannot take turns.
    with_unpolled_branches: VecDeque<Job>,
    /// A read that has timed out, and gets the reserve as soon as that is free.
    overdue: Option<Ticket>,
    /// A timeout has shown that jobs nest their reads. Until then, a second read may also belong to
    /// a concurrent branch, and lending it the reserve would leave none for the branches' writes.
    has_nested_reads: bool,
    /// The events that have brought each queue's requests closer to their turn.
    pub(crate) progress: Progress,
    /// The requests that each queue has served.
    pub(crate) served: Progress,
}

impl Ledger {
    pub(crate) fn request(
        &mut self,
        job: Job,
        access: Access,
        closure: Option<Ticket>,
        grant: oneshot::Sender<()>,
    ) -> Ticket {
        let may_enclose = |loan: &Loan| loan.belongs_to(&job) && loan.stage == Stage::HandedOver;
        let enclosing = self.loans.iter().filter(|(_, loan)| may_enclose(loan));
        let inside: Vec<Ticket> = enclosing.map(|(ticket, _)| *ticket).collect();
        // The closure's transaction may belong to another pool.
        let closure = closure.filter(|it| inside.contains(it));
        let may_use_reserve = self.loans.values().any(|it| it.belongs_to(&job) && it.has_timed_out);
        let request = ConnectionRequest {
            job,
            inside,
            closure,
            is_last_resort: false,
            has_stalled: false,
            has_own_progress: false,
            grant,
        };
        let priority = match access {
            Access::Read if may_use_reserve => Priority::Reserve,
            Access::Read if self.is_inside_transaction(&request) => Priority::InsideTransaction,
            _ => Priority::Normal,
        };
        self.tickets += 1;
        let ticket = Ticket { priority, number: self.tickets, access };
        self.enqueue(ticket, request);
        self.serve();
        self.pick_up(ticket);
        ticket
    }

    /// Notes that a request has learned of its loan, if it has one.
    pub(crate) fn pick_up(&mut self, ticket: Ticket) {
        if let Some(loan) = self.loans.get_mut(&ticket) {
            loan.stage = Stage::Opening;
        }
    }

    /// Withdraws a request, or returns its connection.
    pub(crate) fn remove(&mut self, ticket: Ticket) {
        self.dequeue(ticket);
        if let Some(loan) = self.loans.get(&ticket).filter(|loan| !loan.bypasses_queue) {
            self.progress.transactions += 1;
            if ticket.access == Access::Read || self.streams(&loan.job) {
                self.progress.reads += 1;
            }
        }
        if let Some(loan) = self.loans.remove(&ticket).filter(|loan| loan.is_further) {
            if loan.bypasses_queue {
                for request in self.queue_mut(ticket.access).values_mut() {
                    request.has_own_progress |= request.job.first() == loan.job.first();
                }
            }
            self.free_a_shared_connection();
        }
        self.serve();
    }

    pub(crate) fn hand_over(&mut self, ticket: Ticket, idle_timeout: Option<IdleTimeout>) {
        if let Some(loan) = self.loans.get_mut(&ticket) {
            loan.stage = Stage::HandedOver;
            loan.idle_timeout = idle_timeout;
        }
    }

    pub(crate) fn note_closure(&mut self, ticket: Ticket) {
        if let Some(loan) = self.loans.get_mut(&ticket) {
            loan.runs_closure = true;
        }
    }

    pub(crate) fn free(&self) -> usize {
        self.capacity().saturating_sub(self.loans.len())
    }

    pub(crate) fn lent(&self) -> usize {
        self.loans.len()
    }

    pub(crate) fn queued(&self) -> usize {
        self.reads.len() + self.transactions.len()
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
        let first = self.queue(access).keys().next()?;
        if self.has_shared_room(access) { Some(*first) } else { self.first_for_further(access) }
    }

    fn has_shared_room(&self, access: Access) -> bool {
        let shared = || self.loans.iter().filter(|(_, loan)| !loan.is_further);
        let reads = shared().filter(|(held, _)| held.access == Access::Read);
        shared().count() < self.size.shared
            && (access == Access::Transaction || reads.count() < most_reads(self.size.shared))
    }

    pub(crate) fn holds_any(&self, job: &Job) -> bool {
        self.loans.values().any(|loan| loan.belongs_to(job))
    }

    fn loans_of(&self, request: &ConnectionRequest) -> impl Iterator<Item = (&Ticket, &Loan)> {
        self.loans.iter().filter(|(_, loan)| loan.belongs_to(&request.job))
    }

    /// The first waiting read that is inside exactly one open loan.
    fn first_nested_read(&self) -> Option<Ticket> {
        let is_nested =
            |it: &ConnectionRequest| matches!(&*it.inside, [loan] if self.loans.contains_key(loan));
        self.reads.iter().find(|(_, request)| is_nested(request)).map(|(ticket, _)| *ticket)
    }

    fn grant(&mut self, ticket: Ticket) {
        let is_further = self.may_have_further(ticket);
        let is_displaced = is_further
            && self.waiting(ticket).is_some_and(|it| !self.needs_further(ticket.access, it));
        let Some(request) = self.dequeue(ticket) else { return };
        let has_bypassed = self.loans_of(&request).any(|(_, loan)| loan.bypasses_queue);
        let loan = Loan {
            is_further,
            is_displaced,
            bypasses_queue: is_displaced || (is_further && has_bypassed),
            job: request.job,
            stage: Stage::Granted,
            has_timed_out: false,
            closure: request.closure,
            runs_closure: false,
            idle_timeout: None,
            activity: Activity::Working,
            check_at: None,
        };
        match ticket.access {
            _ if loan.bypasses_queue => {}
            Access::Read => self.served.reads += 1,
            Access::Transaction => self.served.transactions += 1,
        }
        self.loans.insert(ticket, loan);
        // If the request is being cancelled, the drop of its permit returns the loan.
        let _ = request.grant.send(());
    }

    fn is_inside_transaction(&self, request: &ConnectionRequest) -> bool {
        let mut open = request.inside.iter().filter(|loan| self.loans.contains_key(loan));
        open.any(|loan| loan.access == Access::Transaction)
    }

    fn open_reads(&self) -> impl Iterator<Item = &Loan> {
        let reads = self.loans.iter().filter(|(ticket, _)| ticket.access == Access::Read);
        reads.map(|(_, loan)| loan)
    }

    fn waiting(&self, ticket: Ticket) -> Option<&ConnectionRequest> {
        self.reads.get(&ticket).or(self.transactions.get(&ticket))
    }

    fn requests(&self) -> impl Iterator<Item = &ConnectionRequest> {
        self.reads.values().chain(self.transactions.values())
    }

    fn enqueue(&mut self, ticket: Ticket, request: ConnectionRequest) {
        self.groups.entry(Group::of(ticket, &request)).or_default().insert(ticket);
        self.queue_mut(ticket.access).insert(ticket, request);
    }

    fn dequeue(&mut self, ticket: Ticket) -> Option<ConnectionRequest> {
        self.overdue.take_if(|overdue| *overdue == ticket);
        let request = self.queue_mut(ticket.access).remove(&ticket)?;
        if let Entry::Occupied(mut group) = self.groups.entry(Group::of(ticket, &request)) {
            group.get_mut().remove(&ticket);
            if group.get().is_empty() {
                group.remove();
            }
        }
        Some(request)
    }

    fn queue(&self, access: Access) -> &BTreeMap<Ticket, ConnectionRequest> {
        match access {
            Access::Read => &self.reads,
            Access::Transaction => &self.transactions,
        }
    }

    fn queue_mut(&mut self, access: Access) -> &mut BTreeMap<Ticket, ConnectionRequest> {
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
