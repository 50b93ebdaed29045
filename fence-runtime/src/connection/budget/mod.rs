//! Shares a limited number of connections so that jobs do not starve each other.
//!
//! * Reads leave one connection, the *reserve*, to transactions. So jobs that stream from a read
//!   and write for each row always advance.
//! * A request keeps waiting while the jobs before it advance, because a read can take hours.
//! * If every holder waits for a further connection, one of those requests times out.

mod ledger;

use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tokio::{
    sync::oneshot,
    time::{Instant, timeout},
};
use tracing::warn;

pub(crate) use self::ledger::Access;
use self::ledger::{Expiry, Job, Ledger, Ticket};
use super::connector::Unavailable;
use crate::model::lease::OwnerToken;

/// How long a request waits behind a read whose job returns no connection. That job might be
/// waiting for this one, for example through a mutex.
const LONGEST_STALL: Duration = Duration::from_secs(600);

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
    /// The setting that gives the number of connections, for messages.
    setting: &'static str,
}

/// The right to use one connection.
pub(crate) struct Permit {
    budget: Arc<Budget>,
    ticket: Ticket,
}

impl Budget {
    pub(crate) fn new(size: usize, setting: &'static str) -> Arc<Self> {
        let budget = Self { ledger: Mutex::default(), setting };
        budget.resize(size);
        Arc::new(budget)
    }

    pub(crate) fn resize(&self, size: usize) {
        self.ledger().size = size;
    }

    /// How many more permits there can be.
    pub(super) fn free(&self) -> usize {
        self.ledger().free()
    }

    /// Fails if nothing brings the request closer to its turn for `limit`.
    pub(crate) async fn acquire(
        self: &Arc<Self>,
        run: OwnerToken,
        access: Access,
        limit: Duration,
    ) -> Result<Permit, Unavailable> {
        let job = job_of(run);
        let (grant, mut granted) = oneshot::channel();
        let ticket = self.ledger().request(job.clone(), access, grant);
        let permit = Permit { budget: self.clone(), ticket };
        if granted.is_empty() {
            Box::pin(self.wait(&job, ticket, &mut granted, limit)).await?;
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

    fn shortage(&self) -> Unavailable {
        Unavailable(format!(
            "all job connections stayed in use. Raise {} above {}, or end each read or \
             transaction before you open the next",
            self.setting,
            self.ledger().size
        ))
    }

    fn ledger(&self) -> MutexGuard<'_, Ledger> {
        self.ledger.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Permit {
    /// Notes that the job's code now has the connection, and may keep it during further requests.
    pub(crate) fn hand_over(&self) {
        self.budget.ledger().hand_over(self.ticket);
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.budget.ledger().remove(self.ticket);
    }
}
