//! Shares a limited number of connections so that jobs do not starve each other.
//!
//! [`ledger`] lists the rules. The other modules add the clock and the server to them.

mod growth;
mod idle_timeout;
mod ledger;
mod size;
#[cfg(test)]
mod tests;
mod waiting;

use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tokio::{
    sync::{oneshot, watch},
    task::futures::TaskLocalFuture,
    time::Instant,
};

pub(crate) use self::{
    growth::Growing,
    idle_timeout::{IdleTimeout, ServerSession},
    ledger::Access,
    size::Size,
};
use self::{
    ledger::{Activity, Job, Ledger, Ticket},
    waiting::Waiting,
};
use super::connector::Unavailable;
use crate::base::model::lease::OwnerToken;

/// Log filters name this target, so it does not follow the module path.
const LOG_TARGET: &str = "fence_runtime::connection::budget";

/// How often a waiting request checks whether its queue has stalled.
const STALL_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// When a read without a query counts as unused.
const UNUSED_THRESHOLD: Duration = Duration::from_millis(500);

tokio::task_local! {
    /// Set while the body of a job is being polled.
    static JOB: Job;
    /// Set while the closure of a transaction is being polled.
    static CLOSURE: Ticket;
}

/// Wraps the body of a run, so that the runs which it awaits count as part of the same job.
pub(crate) fn as_one_job<F: Future>(run: OwnerToken, body: F) -> impl Future<Output = F::Output> {
    JOB.scope(job_of(run), body)
}

/// Whether the caller is part of a job's body, which may stop polling it at any time.
pub(crate) fn is_in_job() -> bool {
    JOB.try_with(|_| ()).is_ok()
}

fn job_of(run: OwnerToken) -> Job {
    let mut job = JOB.try_with(Job::clone).unwrap_or_default();
    if !job.contains(&run) {
        job.push(run);
    }
    job
}

pub(crate) struct Budget {
    ledger: Mutex<Ledger>,
    /// When a further connection may be opened. A send wakes the waiting requests.
    next_growth: watch::Sender<Instant>,
    /// The setting that gives the number of connections, for messages.
    setting: &'static str,
}

/// The right to use one connection.
pub(crate) struct Permit {
    budget: Arc<Budget>,
    ticket: Ticket,
    is_unused_read: bool,
}

/// The closure of an open transaction.
pub(crate) struct Closure(Ticket);

impl Closure {
    /// Wraps the closure's future, so that its requests are known to be nested in the transaction.
    pub(crate) fn scope<F: Future>(self, body: F) -> TaskLocalFuture<Ticket, F> {
        CLOSURE.scope(self.0, body)
    }
}

impl Budget {
    pub(crate) fn new(size: Size, setting: &'static str) -> Arc<Self> {
        let next_growth = watch::Sender::new(Instant::now());
        let budget = Self { ledger: Mutex::default(), next_growth, setting };
        budget.resize(size);
        Arc::new(budget)
    }

    pub(crate) fn resize(&self, size: Size) {
        self.ledger().size = size;
    }

    /// How many more permits there can be.
    pub(super) fn free(&self) -> usize {
        self.ledger().free()
    }

    /// How many permits there are.
    pub(super) fn lent(&self) -> usize {
        self.ledger().lent()
    }

    /// How many requests are waiting for one.
    pub(super) fn queued(&self) -> usize {
        self.ledger().queued()
    }

    /// Reports how many connections the pool has, idle or in use.
    pub(super) fn set_open(&self, open: usize) {
        self.ledger().set_open(open);
    }

    /// Fails if nothing brings the request closer to its turn for `timeout`.
    pub(crate) async fn acquire(
        self: &Arc<Self>,
        run: OwnerToken,
        access: Access,
        timeout: Duration,
        pool: Option<&dyn Growing>,
    ) -> Result<Permit, Unavailable> {
        let job = job_of(run);
        let (grant, granted) = oneshot::channel();
        let ticket = self.ledger().request(job.clone(), access, CLOSURE.try_get().ok(), grant);
        let permit =
            Permit { budget: self.clone(), ticket, is_unused_read: access == Access::Read };
        if granted.is_empty() {
            let waiting = Waiting { budget: self, job, ticket, timeout };
            // Boxed, because most requests do not wait.
            Box::pin(waiting.until(granted, pool)).await?;
        }
        Ok(permit)
    }

    /// Makes the waiting requests check now whether they may open a connection.
    fn wake_growth(&self) {
        self.next_growth.send_modify(|_| ());
    }

    fn ledger(&self) -> MutexGuard<'_, Ledger> {
        self.ledger.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Permit {
    /// Notes that the job's code now has the connection, and may keep it during further requests.
    pub(crate) fn hand_over(&self, idle_timeout: Option<IdleTimeout>) {
        let first_check = match &idle_timeout {
            Some(timeout) => Some(timeout.idle_after()),
            None => self.is_unused_read.then_some(UNUSED_THRESHOLD),
        };
        let mut ledger = self.budget.ledger();
        ledger.hand_over(self.ticket, idle_timeout);
        ledger.schedule_check(self.ticket, first_check.map(|delay| Instant::now() + delay));
    }

    /// Notes that the job sends a statement.
    pub(crate) fn note_use(&mut self) {
        if std::mem::take(&mut self.is_unused_read) {
            let mut ledger = self.budget.ledger();
            ledger.schedule_check(self.ticket, None);
            ledger.set_activity(self.ticket, Activity::Working);
        }
    }

    /// Notes that the job uses this transaction only inside a closure.
    pub(crate) fn closure(&self) -> Closure {
        self.budget.ledger().note_closure(self.ticket);
        Closure(self.ticket)
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.budget.ledger().remove(self.ticket);
    }
}
