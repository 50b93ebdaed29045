//! Lets waiting requests open further connections, one at a time.
//!
//! A request connects in its job's own task, because the pool's hooks may read a task-local value
//! such as the tenant.

use std::{pin::pin, time::Duration};

use futures_util::future::BoxFuture;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tracing::debug;

use super::{Budget, STALL_CHECK_INTERVAL, ledger::Ticket};
use crate::base::limits::CONNECT_RETRY_DELAY;

/// Log filters name this target, so it does not follow the module path.
const TARGET: &str = "fence_runtime::connection::budget::growth";

/// The delay after a failed attempt, because the server logs each connection that it refuses.
const RETRY_DELAY: Duration = Duration::from_secs(5);
/// How long growth waits for a branch of a job that may no longer be polled, as in a `buffered`
/// stream during the body of its loop.
const BRANCH_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a request continues its attempt after it has been served.
const FINISH_TIMEOUT: Duration = Duration::from_secs(1);

/// A pool that can open further connections for one request.
pub(crate) trait Growing: Sync {
    /// How many connections the pool has, idle or in use.
    fn open(&self) -> usize;

    /// Adds an idle connection.
    fn open_another(&self) -> BoxFuture<'_, sqlx::Result<()>>;
}

/// What one waiting request does to make the pool grow.
pub(super) struct Growth<'a> {
    budget: &'a Budget,
    ticket: Ticket,
    pool: Option<&'a dyn Growing>,
    /// The attempt to connect. It is kept here, so that it outlasts a cancelled [`Self::run`].
    attempt: Option<BoxFuture<'a, ()>>,
}

impl<'a> Growth<'a> {
    pub(super) fn new(budget: &'a Budget, ticket: Ticket, pool: Option<&'a dyn Growing>) -> Self {
        Self { budget, ticket, pool, attempt: None }
    }

    /// Opens a connection whenever the request waits only because too few are open.
    pub(super) async fn run(&mut self) -> ! {
        let pool = self.pool.filter(|_| self.budget.ledger().size.further > 0);
        let Some(pool) = pool else { std::future::pending().await };
        let budget = self.budget;
        let mut first_turn = None;
        loop {
            let turn = Turn::wait(budget, self.ticket, pool).await;
            // Connections that jobs are still opening would come on top of the limit.
            let since = *first_turn.get_or_insert_with(Instant::now);
            while pool.open() < budget.lent() && since.elapsed() < BRANCH_TIMEOUT {
                turn.keep_during(sleep(CONNECT_RETRY_DELAY)).await;
            }
            budget.set_open(pool.open());
            if budget.ledger().wants_another_for(self.ticket) {
                self.attempt.insert(Box::pin(turn.connect(pool))).await;
                self.attempt = None;
            }
        }
    }

    /// Completes an attempt that has begun, so that the server does not see half a handshake.
    pub(super) async fn finish(self) {
        let Some(attempt) = self.attempt else { return };
        if timeout(FINISH_TIMEOUT, attempt).await.is_err() {
            // A full pooler queues a connection instead of refusing it.
            self.budget.next_growth.send_replace(Instant::now() + RETRY_DELAY);
        }
    }
}

/// The right to open a connection. Unlike a mutex guard, it expires if its holder is not polled.
struct Turn<'a> {
    budget: &'a Budget,
    /// The delay before the next turn.
    delay: Duration,
}

impl<'a> Turn<'a> {
    /// Waits until the request wants another connection, and no other request is opening one.
    async fn wait(budget: &'a Budget, ticket: Ticket, pool: &dyn Growing) -> Self {
        let mut next_growth = budget.next_growth.subscribe();
        loop {
            let mut check_at = Instant::now() + STALL_CHECK_INTERVAL;
            if budget.ledger().wants_another_for(ticket) {
                if let Some(turn) = Self::try_take(budget) {
                    return turn;
                }
                check_at = check_at.min(*next_growth.borrow());
            }
            let _ = timeout_at(check_at, next_growth.changed()).await;
            budget.set_open(pool.open());
        }
    }

    fn try_take(budget: &'a Budget) -> Option<Self> {
        let now = Instant::now();
        let is_taken = budget.next_growth.send_if_modified(|next| {
            let is_free = *next <= now;
            if is_free {
                *next = now + BRANCH_TIMEOUT;
            }
            is_free
        });
        is_taken.then(|| Self { budget, delay: Duration::ZERO })
    }

    async fn keep_during<T>(&self, work: impl Future<Output = T>) -> T {
        let mut work = pin!(work);
        loop {
            self.budget.next_growth.send_if_modified(|next| {
                *next = Instant::now() + BRANCH_TIMEOUT;
                // The waiting requests need not wake up for a later time.
                false
            });
            if let Ok(output) = timeout(BRANCH_TIMEOUT / 2, &mut work).await {
                return output;
            }
        }
    }

    async fn connect(mut self, pool: &dyn Growing) {
        if let Err(error) = self.keep_during(pool.open_another()).await {
            debug!(
                target: TARGET,
                %error,
                "a further job connection could not be opened; the job waits"
            );
            self.delay = RETRY_DELAY;
        }
        self.budget.set_open(pool.open());
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        self.budget.next_growth.send_replace(Instant::now() + self.delay);
    }
}
