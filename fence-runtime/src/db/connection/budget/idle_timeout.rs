//! Finds out whether a transaction is idle, and whether the server is about to end it for that.

use std::{sync::Weak, time::Duration};

use futures_util::{FutureExt, future::BoxFuture};

/// Covers the delay between two checks, and that MySQL reports whole seconds.
const LEAST_MARGIN: Duration = Duration::from_secs(2);
/// Longer than a usual call of another service between two statements.
const IDLE_THRESHOLD: Duration = Duration::from_secs(5);

/// The server session of an open transaction.
pub(crate) trait ServerSession: Send + Sync {
    /// The time since its last statement. `None` if it is busy, or the server does not show it.
    fn idle_time(&self) -> BoxFuture<'_, Option<Duration>>;
}

#[derive(Clone)]
pub(crate) struct IdleTimeout {
    pub(crate) timeout: Duration,
    pub(crate) session: Weak<dyn ServerSession>,
}

impl IdleTimeout {
    /// Only the server knows this, because a job can use its connection without fence noticing.
    /// Zero if it is unknown.
    pub(super) async fn idle_time(&self) -> Duration {
        let Some(session) = self.session.upgrade() else { return Duration::ZERO };
        // In a task, so that the query returns its connection even if the job stops polling this.
        let query = tokio::spawn(async move { session.idle_time().await }.boxed());
        query.await.ok().flatten().unwrap_or_default()
    }

    /// After this idle time, the transaction may be waiting for a nested one. Most of the timeout
    /// must remain for that one's work.
    pub(super) fn idle_after(&self) -> Duration {
        IDLE_THRESHOLD.min(self.timeout / 6)
    }

    /// After this idle time, the server is about to end the transaction.
    pub(super) fn expiring_after(&self) -> Duration {
        self.timeout - (self.timeout / 10).max(LEAST_MARGIN).min(self.timeout / 2)
    }
}
