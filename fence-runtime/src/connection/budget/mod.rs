//! Shares a limited number of connections so that jobs do not starve each other.
//!
//! * Reads leave one connection, the *reserve*, to transactions. So jobs that stream from a read
//!   and write for each row always advance.
//! * A request keeps waiting while the jobs before it advance, because a read can take hours.
//! * If a holder stalls while it waits for another, a pool of the default [`Size`] grows.
//! * If every holder still waits, one of those requests times out, and it does so before the server
//!   ends their idle transactions.

mod growth;
mod idle_timeout;
mod ledger;
mod size;
#[cfg(test)]
mod tests;

use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tokio::{
    sync::{oneshot, watch},
    time::{Instant, sleep, timeout},
};
use tracing::{info, warn};

pub(crate) use self::{
    growth::Growing,
    idle_timeout::{IdleTimeout, ServerSession},
    ledger::Access,
    size::Size,
};
use self::{
    growth::Growth,
    ledger::{Expiry, Job, Ledger, Ticket},
};
use super::connector::Unavailable;
use crate::model::lease::OwnerToken;

/// How long a request waits behind a read whose job returns no connection. That job might be
/// waiting for this one, for example through a mutex.
const LONGEST_STALL: Duration = Duration::from_secs(600);

/// How often a waiting request checks whether its queue has stalled.
const STALL_CHECK_INTERVAL: Duration = Duration::from_secs(1);

tokio::task_local! {
    /// Set while the body of a job is being polled.
    static JOB: Job;
}

/// Wraps the body of a run, so that the runs which it awaits count as part of the same job.
pub(crate) fn as_one_job<F: Future>(run: OwnerToken, body: F) -> impl Future<Output = F::Output> {
    JOB.scope(job_of(run), body)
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

    /// Reports how many connections the pool has, idle or in use.
    pub(super) fn set_open(&self, open: usize) {
        self.ledger().set_open(open);
    }

    /// Fails if nothing brings the request closer to its turn for `limit`.
    pub(crate) async fn acquire(
        self: &Arc<Self>,
        run: OwnerToken,
        access: Access,
        limit: Duration,
        pool: Option<&dyn Growing>,
    ) -> Result<Permit, Unavailable> {
        let job = job_of(run);
        let (grant, mut granted) = oneshot::channel();
        let ticket = self.ledger().request(job.clone(), access, grant);
        let permit = Permit { budget: self.clone(), ticket };
        if granted.is_empty() {
            // Boxed, because most requests do not wait.
            let deadlock = Box::pin(self.resolve_stalls(&job, ticket, limit));
            let mut growth = Growth::new(self, ticket, pool);
            tokio::select! {
                biased;
                waited = Box::pin(self.wait(&job, ticket, &mut granted, limit)) => waited?,
                error = deadlock => return Err(error),
                never = Box::pin(growth.run()) => match never {},
            }
            Box::pin(growth.finish()).await;
        }
        Ok(permit)
    }

    async fn wait(
        &self,
        job: &Job,
        ticket: Ticket,
        granted: &mut oneshot::Receiver<()>,
        limit: Duration,
    ) -> Result<(), Unavailable> {
        let started = Instant::now();
        let mut advanced_at = started;
        let mut warn_after = limit;
        loop {
            let before = self.ledger().progress;
            if timeout(limit, &mut *granted).await.is_ok() {
                return Ok(());
            }
            let is_stalled = advanced_at.elapsed() >= LONGEST_STALL;
            let expiry = self.ledger().expire(ticket, job, before, is_stalled);
            match expiry {
                Expiry::Advanced => advanced_at = Instant::now(),
                Expiry::BehindRead => {}
                Expiry::Failed => return Err(self.shortage()),
            }
            let waited = started.elapsed();
            if waited >= warn_after {
                warn_after = waited * 4;
                warn!("a job has waited {waited:.0?} for a connection; raise {}", self.setting);
            }
        }
    }

    /// Lets the pool grow for a waiting request. Returns only if that request must fail to end a
    /// deadlock.
    async fn resolve_stalls(&self, job: &Job, ticket: Ticket, limit: Duration) -> Unavailable {
        let mut before = self.ledger().progress;
        let mut advanced_at = Instant::now();
        loop {
            let served = self.ledger().served;
            sleep(STALL_CHECK_INTERVAL).await;
            if self.ledger().allow_growth(ticket, served) {
                let most = self.ledger().size.most();
                info!(
                    "a job that holds a connection is waiting for another, so jobs may now use up \
                     to {most} connections. Set {} for a fixed number",
                    self.setting
                );
                self.next_growth.send_modify(|_| ());
            }
            let progress = self.ledger().progress;
            if progress != before {
                before = progress;
                advanced_at = Instant::now();
            }
            let has_long_stalled = advanced_at.elapsed() >= limit / 4 * 3;
            let timeouts = self.ledger().deadlocked_around(ticket, has_long_stalled);
            for timeout in timeouts {
                if timeout.is_near().await
                    && self.ledger().expire(ticket, job, before, true) == Expiry::Failed
                {
                    return self.shortage();
                }
            }
        }
    }

    fn shortage(&self) -> Unavailable {
        let capacity = self.ledger().capacity();
        let remedy = if self.ledger().can_grow() {
            format!("Let the server accept more than {capacity} of them")
        } else {
            format!("Raise {} above {capacity}", self.setting)
        };
        Unavailable(format!(
            "all job connections stayed in use. {remedy}, or end each read or transaction before \
             you open the next"
        ))
    }

    fn ledger(&self) -> MutexGuard<'_, Ledger> {
        self.ledger.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Permit {
    /// Notes that the job's code now has the connection, and may keep it during further requests.
    pub(crate) fn hand_over(&self, idle_timeout: Option<IdleTimeout>) {
        self.budget.ledger().hand_over(self.ticket, idle_timeout);
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.budget.ledger().remove(self.ticket);
    }
}
