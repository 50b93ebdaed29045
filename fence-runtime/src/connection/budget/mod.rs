//! Shares a limited number of connections so that jobs do not starve each other.
//!
//! * Reads leave one connection, the *reserve*, to transactions. So jobs that stream from a read
//!   and write for each row always advance.
//! * A request keeps waiting while the jobs before it advance, because a read can take hours.
//! * If every holder waits for a further connection, one of those requests fails at once.

mod ledger;
pub(crate) mod probe;

use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tokio::{
    sync::oneshot,
    task::yield_now,
    time::{Instant, timeout},
};
use tracing::warn;

pub(crate) use self::ledger::{Access, LoanState};
use self::ledger::{Job, Ledger, Ticket};
use super::connector::Unavailable;
use crate::model::lease::OwnerToken;

/// How long a request waits behind a read whose job returns no connection. That job might be
/// waiting for this one, for example through a mutex.
const LONGEST_STALL: Duration = Duration::from_secs(600);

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

    /// Fails in a deadlock, or when the holders of the connections do not advance for `limit`.
    pub(crate) async fn acquire(
        self: &Arc<Self>,
        run: OwnerToken,
        access: Access,
        limit: Duration,
    ) -> Result<Permit, Unavailable> {
        let job = probe::job_of(run);
        let (grant, mut granted) = oneshot::channel();
        let ticket = self.ledger().request(job, run, access, grant);
        let permit = Permit { budget: self.clone(), ticket };
        if granted.is_empty() {
            // Futures that have ended during this poll may still hold clones of its waker.
            yield_now().await;
            probe::wait_for(self, Box::pin(self.wait(job, ticket, &mut granted, limit))).await?;
        }
        Ok(permit)
    }

    async fn wait(
        &self,
        job: Job,
        ticket: Ticket,
        granted: &mut oneshot::Receiver<()>,
        limit: Duration,
    ) -> Result<(), Unavailable> {
        let started = Instant::now();
        let mut advanced_at = started;
        let mut warn_after = limit;
        loop {
            let progress = self.ledger().progress(ticket.access);
            if let Ok(response) = timeout(limit, &mut *granted).await {
                return response
                    .map_err(|_| self.shortage("are held by jobs that wait for one more"));
            }
            let mut ledger = self.ledger();
            if ledger.progress(ticket.access) != progress {
                advanced_at = Instant::now();
            } else if !ledger.is_behind_working_read(ticket)
                || advanced_at.elapsed() >= LONGEST_STALL
            {
                let is_granted = ledger.grant_reserve(ticket, job);
                drop(ledger);
                return if is_granted { Ok(()) } else { Err(self.shortage("stayed in use")) };
            }
            drop(ledger);
            let waited = started.elapsed();
            if waited >= warn_after {
                warn_after = waited * 4;
                warn!("a job has waited {waited:.0?} for a connection; raise {}", self.setting);
            }
        }
    }

    fn shortage(&self, cause: &str) -> Unavailable {
        Unavailable(format!(
            "all job connections {cause}. Raise {} above {}, or end each read or transaction \
             before you open the next",
            self.setting,
            self.ledger().size
        ))
    }

    fn ledger(&self) -> MutexGuard<'_, Ledger> {
        self.ledger.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Permit {
    pub(crate) fn set_state(&self, state: LoanState) {
        self.budget.ledger().set_state(self.ticket, state);
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.budget.ledger().remove(self.ticket);
    }
}
