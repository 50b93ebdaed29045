//! What happens to a request that has waited for too long.

use super::{Access, IdleTimeout, Job, Ledger, Loan, Progress, Ticket};

/// What becomes of a request that has waited for a whole timeout.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Expiry {
    /// It is closer to its turn, and other branches of its job are working meanwhile.
    TakesTurns,
    /// It is closer to its turn, or has been served.
    Advanced,
    /// It keeps waiting for work that should end by itself.
    BehindWork,
    Failed,
}

impl Ledger {
    /// If every holder seems to wait for another connection: the idle timeouts of the transactions
    /// in which this request is the first to wait. The request may belong to a concurrent branch
    /// instead, so there are none unless its failure could help another job.
    ///
    /// If the pool `has_long_stalled`, a transaction without a request counts as waiting too,
    /// because a row lock of the others may block it.
    pub(crate) fn deadlocked_around(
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
    /// `is_stalled`, it has already waited behind other work for as long as it may.
    pub(crate) fn expire(
        &mut self,
        ticket: Ticket,
        job: &Job,
        before: Progress,
        is_stalled: bool,
    ) -> Expiry {
        let transactions_advance = self.progress.transactions != before.transactions;
        let request = self.queue_mut(ticket.access).get_mut(&ticket);
        let has_own_progress = request.is_some_and(|it| std::mem::take(&mut it.has_own_progress));
        let has_advanced =
            has_own_progress || self.progress.of(ticket.access) != before.of(ticket.access);
        if has_advanced && self.has_working_branch(ticket) {
            return Expiry::TakesTurns;
        }
        if has_advanced || self.loans.contains_key(&ticket) {
            return Expiry::Advanced;
        }
        if !is_stalled && (!self.holds_any(job) || self.is_behind_working_read(ticket)) {
            return Expiry::BehindWork;
        }
        let would_fail = self.free() == 0 && !transactions_advance;
        if would_fail && self.try_last_resort(ticket) {
            return Expiry::Advanced;
        }
        self.note_timeout(job);
        if would_fail {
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

    /// Whether its job has been lent a connection since this request was made.
    fn has_working_branch(&self, ticket: Ticket) -> bool {
        let Some(request) = self.waiting(ticket) else { return false };
        self.loans_of(request).any(|(held, _)| !request.inside.contains(held))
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
    pub(super) fn streams(&self, job: &Job) -> bool {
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

    pub(super) fn has_working_read(&self) -> bool {
        let is_working = |read: &Ticket| self.requests().all(|it| !it.inside.contains(read));
        let mut reads = self.loans.keys().filter(|loan| loan.access == Access::Read);
        reads.any(is_working)
    }
}
