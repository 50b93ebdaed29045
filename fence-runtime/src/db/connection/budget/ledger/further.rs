//! Which requests may have a further connection, and when the pool opens one.

use tokio::time::Instant;

use super::{
    Access, Activity, ConnectionRequest, IdleTimeout, Job, Ledger, Loan, Progress, Stage, Ticket,
};

/// More than can hold a connection at once. A job that is forgotten is detected again.
const REMEMBERED_JOBS: usize = 16;
/// Without this limit, many small jobs beside one fan-out would fill a pooler.
const DISPLACED_LOANS: usize = 2;

impl Ledger {
    /// A further connection is lent only once it is open. Otherwise a read whose connection the
    /// server refuses would take the idle one that is reserved for transactions.
    pub(crate) fn capacity(&self) -> usize {
        let most = if self.may_grow { self.size.most() } else { self.size.shared };
        self.open.clamp(self.size.shared, most)
    }

    pub(crate) fn set_open(&mut self, open: usize) {
        if self.open != open {
            self.open = open;
            self.serve();
        }
    }

    /// Allows growth if a further connection could serve this request, and its queue has served
    /// none since `before`. Returns true only the first time.
    pub(crate) fn allow_growth(&mut self, ticket: Ticket, before: Progress) -> bool {
        let is_stalled = self.served.of(ticket.access) == before.of(ticket.access);
        let starts = !self.may_grow
            && is_stalled
            && (self.may_have_further(ticket) || self.is_displaced_before_growth(ticket));
        if starts {
            self.may_grow = true;
            self.serve();
        }
        starts
    }

    /// Whether a request waits only because too few connections are open.
    pub(crate) fn wants_another_for(&self, ticket: Ticket) -> bool {
        self.can_grow()
            && self.waiting(ticket).is_some()
            && (self.has_shared_room(ticket.access) || self.may_have_further(ticket))
    }

    pub(crate) fn can_grow(&self) -> bool {
        self.may_grow && self.capacity() < self.size.most()
    }

    pub(crate) fn may_have_further(&self, ticket: Ticket) -> bool {
        self.has_further_room(ticket.access)
            && self.waiting(ticket).is_some_and(|it| {
                self.needs_further(ticket.access, it) || self.is_displaced(ticket.access, it)
            })
    }

    /// Notes whether a request's queue has served none since `before`. Returns true if the request
    /// may now have a further connection for that reason.
    pub(crate) fn check_stall(&mut self, ticket: Ticket, before: Progress) -> bool {
        let is_stalled = self.served.of(ticket.access) == before.of(ticket.access);
        if !is_stalled || self.waiting(ticket).is_none_or(|it| it.has_stalled) {
            return false;
        }
        let could_have_further = self.may_have_further(ticket);
        self.queue_mut(ticket.access).entry(ticket).and_modify(|it| it.has_stalled = true);
        let helps = !could_have_further && self.may_have_further(ticket);
        if helps {
            self.serve();
        }
        helps
    }

    pub(super) fn first_for_further(&self, access: Access) -> Option<Ticket> {
        if !self.has_further_room(access) {
            return None;
        }
        // In a group, a later request differs only in being inside more of the open loans. So if
        // any of them may have a further connection, the first or the last may.
        let groups = self.groups.iter().filter(|(group, _)| group.access == access);
        let ends = groups.flat_map(|(_, tickets)| [tickets.first(), tickets.last()]).flatten();
        ends.copied().filter(|ticket| self.may_have_further(*ticket)).min()
    }

    fn has_further_room(&self, access: Access) -> bool {
        self.size.grows_for(access)
            && self.loans.values().filter(|loan| loan.is_further).count() < self.size.further
    }

    pub(super) fn needs_further(&self, access: Access, request: &ConnectionRequest) -> bool {
        self.holds_any(&request.job)
            && (self.size.grows_for_fan_out(access)
                || request.is_last_resort
                || self.has_unpolled_branches(&request.job)
                || self.is_first_in_closure(access, request)
                || self.completes_pair(access, request)
                || self.is_lone_second(access, request)
                || self.blocks_idle_loan(access, request))
    }

    pub(crate) fn has_unpolled_branches(&self, job: &Job) -> bool {
        self.with_unpolled_branches.iter().any(|known| job.starts_with(known))
    }

    fn is_first_in_closure(&self, access: Access, request: &ConnectionRequest) -> bool {
        request.closure.is_some()
            && self.loans_for(access, request).all(|(_, loan)| loan.closure != request.closure)
    }

    /// Whether the job holds fewer connections of this kind than of the other.
    fn completes_pair(&self, access: Access, request: &ConnectionRequest) -> bool {
        2 * self.loans_for(access, request).count() < self.loans_of(request).count()
    }

    fn is_lone_second(&self, access: Access, request: &ConnectionRequest) -> bool {
        let mut alike = self.loans_for(access, request);
        let mut waiting = self.queue(access).values().filter(|it| it.job == request.job);
        alike.next().is_some_and(|(held, _)| request.inside.contains(held))
            && alike.next().is_none()
            && waiting.nth(1).is_none()
    }

    /// Whether this is its job's only request of its kind, and would fit without the other jobs.
    fn is_displaced(&self, access: Access, request: &ConnectionRequest) -> bool {
        if !request.has_stalled
            || self.has_shared_room(access)
            || self.loans.values().filter(|loan| loan.is_displaced).count() >= DISPLACED_LOANS
        {
            return false;
        }
        self.would_fit_alone(access, request)
            && (self.holds_any(&request.job) || self.one_job_has_several_shared())
    }

    /// Until the pool grows, further loans use the shared connections. So they can displace a
    /// request although the ledger has shared room for it.
    fn is_displaced_before_growth(&self, ticket: Ticket) -> bool {
        let Some(request) = self.waiting(ticket) else { return false };
        self.size.grows_for(ticket.access)
            && self.has_shared_room(ticket.access)
            && self.would_fit_alone(ticket.access, request)
            && (self.holds_any(&request.job) || self.one_job_has_several_alike())
    }

    fn would_fit_alone(&self, access: Access, request: &ConnectionRequest) -> bool {
        let room = match access {
            Access::Read => super::most_reads(self.size.shared),
            Access::Transaction => self.size.shared,
        };
        self.loans_for(access, request).count() < room && self.is_only_request(access, request)
    }

    /// Jobs that each have one read and one transaction take turns.
    fn one_job_has_several_alike(&self) -> bool {
        let kinds = || self.loans.iter().map(|(held, loan)| (held.access, &loan.job));
        kinds().any(|kind| kinds().filter(|other| *other == kind).count() > 1)
    }

    fn is_only_request(&self, access: Access, request: &ConnectionRequest) -> bool {
        let own = self.groups.iter().filter(|(it, _)| it.access == access && it.job == request.job);
        own.map(|(_, tickets)| tickets.len()).sum::<usize>() == 1
    }

    /// Otherwise there are simply more jobs than connections, and they take turns.
    fn one_job_has_several_shared(&self) -> bool {
        let shared = || self.loans.values().filter(|loan| !loan.is_further);
        shared().any(|loan| shared().filter(|it| it.job == loan.job).count() > 1)
    }

    /// Whether the job seems to have stopped using a connection until this request is served.
    fn blocks_idle_loan(&self, access: Access, request: &ConnectionRequest) -> bool {
        self.loans_of(request).any(|(held, loan)| match loan.activity {
            Activity::Working => false,
            Activity::UnusedRead => access == Access::Read,
            Activity::IdleTransaction => {
                let is_of_other_branch = loan.runs_closure && request.closure.is_none();
                request.inside.contains(held) && !is_of_other_branch
            }
            Activity::ExpiringTransaction => true,
        })
    }

    fn loans_for(
        &self,
        access: Access,
        request: &ConnectionRequest,
    ) -> impl Iterator<Item = (&Ticket, &Loan)> {
        self.loans_of(request).filter(move |(held, _)| held.access == access)
    }

    /// The job's oldest loan that its request has not picked up.
    pub(crate) fn not_picked_up(&self, job: &Job) -> Option<Ticket> {
        let mut loans = self.loans.iter().filter(|(_, loan)| loan.belongs_to(job));
        loans.find(|(_, loan)| loan.stage == Stage::Granted).map(|(held, _)| *held)
    }

    /// If that loan is still not picked up some time later, the job is not polling its branch, as
    /// in the body of a loop over `buffer_unordered`.
    pub(crate) fn check_picked_up(&mut self, held: Ticket) {
        let Some(loan) = self.loans.get(&held) else { return };
        if loan.stage == Stage::Granted && !self.with_unpolled_branches.contains(&loan.job) {
            self.with_unpolled_branches.push_front(loan.job.clone());
            self.with_unpolled_branches.truncate(REMEMBERED_JOBS);
            self.serve();
        }
    }

    /// Lets a request that would fail have a further connection. Returns false if there is no room
    /// for one, or if the request could already have one without being displaced.
    pub(super) fn try_last_resort(&mut self, ticket: Ticket) -> bool {
        let has_claim =
            self.waiting(ticket).is_some_and(|it| self.needs_further(ticket.access, it));
        if !self.has_further_room(ticket.access) || has_claim {
            return false;
        }
        let Some(request) = self.dequeue(ticket) else { return false };
        let helps = self.holds_any(&request.job);
        self.enqueue(ticket, ConnectionRequest { is_last_resort: true, ..request });
        self.serve();
        helps
    }

    /// Checks the loans of a request's job, if their inactivity could help that request. Marks the
    /// unused reads, and returns the transactions whose idle time the caller must query. No other
    /// request gets those before `next`.
    pub(crate) fn start_checks(
        &mut self,
        ticket: Ticket,
        now: Instant,
        next: Instant,
    ) -> Vec<(Ticket, IdleTimeout)> {
        let could_help = self.has_further_room(ticket.access) && !self.may_have_further(ticket);
        let Some(request) = self.waiting(ticket).filter(|_| could_help) else { return Vec::new() };
        let due = self.loans_of(request).filter(|(_, it)| it.check_at.is_some_and(|at| at <= now));
        let due = Vec::from_iter(due.map(|(held, loan)| (*held, loan.idle_timeout.clone())));
        let mut transactions = Vec::new();
        for (held, timeout) in due {
            self.schedule_check(held, Some(next));
            match timeout {
                Some(timeout) => transactions.push((held, timeout)),
                None => self.set_activity(held, Activity::UnusedRead),
            }
        }
        transactions
    }

    pub(crate) fn schedule_check(&mut self, held: Ticket, at: Option<Instant>) {
        if let Some(loan) = self.loans.get_mut(&held) {
            loan.check_at = at;
        }
    }

    pub(crate) fn set_activity(&mut self, held: Ticket, activity: Activity) {
        if let Some(loan) = self.loans.get_mut(&held).filter(|it| it.activity != activity) {
            loan.activity = activity;
            self.serve();
        }
    }

    /// A job's second shared read takes the place of a further loan that has ended. Otherwise its
    /// long reads could keep the shared connections while its short writes use the further ones.
    pub(super) fn free_a_shared_connection(&mut self) {
        let mut holders: Vec<&Job> = Vec::new();
        for (ticket, loan) in self.loans.iter_mut().filter(|(_, loan)| !loan.is_further) {
            let is_second = holders.iter().any(|holder| loan.job.starts_with(holder));
            if is_second && self.size.grows_for_fan_out(ticket.access) {
                loan.is_further = true;
                return;
            }
            holders.push(&loan.job);
        }
    }
}
