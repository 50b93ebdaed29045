//! The timers of a request that waits for a connection.

use std::time::Duration;

use tokio::{
    sync::oneshot,
    time::{Instant, sleep},
};
use tracing::{info, warn};

use super::{
    Budget, Growing, IdleTimeout, LOG_TARGET, STALL_CHECK_INTERVAL, Unavailable,
    growth::Growth,
    ledger::{Activity, Expiry, Job, Ticket},
};

/// How long a request waits behind jobs that return no connection. They might be waiting for its
/// job, for example through a mutex.
const STALL_TIMEOUT: Duration = Duration::from_secs(600);

/// The shortest timeout of a request that may have a further connection. It covers the check for
/// a stall, and the logins.
const GROWTH_TIMEOUT: Duration = Duration::from_secs(5);

/// fence cannot tell a holder that is not polled from one that is busy.
const UNPOLLED_ADVICE: &str = ". If a loop over a buffered stream leaves calls unpolled, they keep \
    their connections: collect the results first, or use `fence.start` in place of `fence.run`";

pub(super) struct Waiting<'a> {
    pub(super) budget: &'a Budget,
    pub(super) job: Job,
    pub(super) ticket: Ticket,
    /// The pool's `acquire_timeout`.
    pub(super) timeout: Duration,
}

impl Waiting<'_> {
    pub(super) async fn until(
        self,
        granted: oneshot::Receiver<()>,
        pool: Option<&dyn Growing>,
    ) -> Result<(), Unavailable> {
        let mut growth = Growth::new(self.budget, self.ticket, pool);
        tokio::select! {
            biased;
            waited = self.grant_or_timeout(granted) => waited?,
            deadlock = self.resolve_stalls() => return Err(deadlock),
            never = growth.run() => match never {},
        }
        self.budget.ledger().pick_up(self.ticket);
        growth.finish().await;
        Ok(())
    }

    async fn grant_or_timeout(
        &self,
        mut granted: oneshot::Receiver<()>,
    ) -> Result<(), Unavailable> {
        let Self { budget, ticket, timeout, .. } = *self;
        let started = Instant::now();
        let mut advanced_at = started;
        let mut warn_after = timeout;
        loop {
            let before = budget.ledger().progress;
            if tokio::time::timeout(timeout, &mut granted).await.is_ok() {
                return Ok(());
            }
            let needs_time = timeout < GROWTH_TIMEOUT && budget.ledger().may_have_further(ticket);
            if needs_time
                && tokio::time::timeout(GROWTH_TIMEOUT - timeout, &mut granted).await.is_ok()
            {
                return Ok(());
            }
            let is_stalled = advanced_at.elapsed() >= STALL_TIMEOUT;
            let expiry = budget.ledger().expire(ticket, &self.job, before, is_stalled);
            match expiry {
                Expiry::TakesTurns | Expiry::Advanced => advanced_at = Instant::now(),
                Expiry::BehindWork => {}
                Expiry::Failed => return Err(self.shortage()),
            }
            let waited = started.elapsed();
            if waited >= warn_after && expiry != Expiry::TakesTurns {
                warn_after = waited * 4;
                let advice =
                    if budget.ledger().holds_any(&self.job) { "" } else { UNPOLLED_ADVICE };
                warn!(
                    target: LOG_TARGET,
                    "a job has waited {waited:.0?} for a connection; raise {}{advice}",
                    budget.setting
                );
            }
        }
    }

    /// Lets the pool grow for the request. Returns only if it must fail to end a deadlock.
    async fn resolve_stalls(&self) -> Unavailable {
        let Self { budget, ticket, timeout, .. } = *self;
        let mut before = budget.ledger().progress;
        let mut advanced_at = Instant::now();
        loop {
            let served = budget.ledger().served;
            let granted = budget.ledger().not_picked_up(&self.job);
            sleep(STALL_CHECK_INTERVAL).await;
            if let Some(held) = granted {
                budget.ledger().check_picked_up(held);
            }
            let could_have_further = budget.ledger().may_have_further(ticket);
            if budget.ledger().check_stall(ticket, served) {
                budget.wake_growth();
            }
            self.check_activity().await;
            if budget.ledger().allow_growth(ticket, served) {
                let most = budget.ledger().size.most();
                info!(
                    target: LOG_TARGET,
                    "a job needs a further connection, so jobs may now use up to {most} \
                     connections. Set {} for a fixed number",
                    budget.setting
                );
                budget.wake_growth();
            }
            let progress = budget.ledger().progress;
            if progress != before {
                before = progress;
                advanced_at = Instant::now();
            }
            // The pool must first get the time to connect.
            let is_newly_allowed = !could_have_further && budget.ledger().may_have_further(ticket);
            if is_newly_allowed && budget.ledger().wants_another_for(ticket) {
                continue;
            }
            let has_long_stalled = advanced_at.elapsed() >= timeout / 4 * 3;
            let timeouts = budget.ledger().deadlocked_around(ticket, has_long_stalled);
            for idle_timeout in timeouts {
                if idle_timeout.idle_time().await >= idle_timeout.expiring_after()
                    && budget.ledger().expire(ticket, &self.job, before, true) == Expiry::Failed
                {
                    return self.shortage();
                }
            }
        }
    }

    /// Finds the connections that the job has stopped using, perhaps to wait for this request.
    async fn check_activity(&self) {
        let now = Instant::now();
        let due = self.budget.ledger().start_checks(self.ticket, now, now + STALL_CHECK_INTERVAL);
        for (held, timeout) in due {
            self.check_transaction(held, &timeout).await;
        }
    }

    async fn check_transaction(&self, held: Ticket, timeout: &IdleTimeout) {
        let requested_at = Instant::now();
        let idle = timeout.idle_time().await;
        if idle >= timeout.expiring_after() {
            self.note_inactive(held, Activity::ExpiringTransaction);
        } else if idle >= timeout.idle_after() {
            self.note_inactive(held, Activity::IdleTransaction);
        } else {
            self.budget
                .ledger()
                .schedule_check(held, Some(requested_at + (timeout.idle_after() - idle)));
        }
    }

    fn note_inactive(&self, held: Ticket, activity: Activity) {
        self.budget.ledger().set_activity(held, activity);
        self.budget.wake_growth();
    }

    fn shortage(&self) -> Unavailable {
        let ledger = self.budget.ledger();
        // An unpolled branch keeps its loan after the idle connection for it has been closed.
        let capacity = ledger.capacity().max(ledger.lent());
        let is_refused = ledger.can_grow() && capacity < ledger.size.most();
        let remedy = if is_refused && ledger.holds_any(&self.job) {
            format!("Let the server accept more than {capacity} of them")
        } else {
            format!("Raise {} above {capacity}", self.budget.setting)
        };
        let alternative = if ledger.has_unpolled_branches(&self.job) {
            "collect the results of a buffered stream first, because this job has left branches \
             unpolled"
        } else if ledger.holds_any(&self.job) {
            "end each read or transaction before you open the next"
        } else {
            "shorten the reads and transactions of the other jobs"
        };
        Unavailable(format!("all job connections stayed in use. {remedy}, or {alternative}"))
    }
}
