//! Finds out whether the server is about to end a transaction because it is idle.

use std::{sync::Weak, time::Duration};

use futures_util::future::BoxFuture;

/// Covers the delay between two checks, and that MySQL reports whole seconds.
const LEAST_MARGIN: Duration = Duration::from_secs(2);

/// The server session of an open transaction.
pub(crate) trait ServerSession: Send + Sync {
    /// The time since its last statement. `None` if it is busy, or the server does not show it.
    fn idle_time(&self) -> BoxFuture<'_, Option<Duration>>;
}

#[derive(Clone)]
pub(crate) struct IdleTimeout {
    pub(crate) limit: Duration,
    pub(crate) session: Weak<dyn ServerSession>,
}

impl IdleTimeout {
    /// Only the server knows this, because a job can use its connection without fence noticing.
    pub(super) async fn is_near(&self) -> bool {
        let Some(session) = self.session.upgrade() else { return false };
        let margin = (self.limit / 10).max(LEAST_MARGIN).min(self.limit / 2);
        session.idle_time().await.is_some_and(|idle| idle >= self.limit - margin)
    }
}
