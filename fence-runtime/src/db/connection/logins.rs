//! Tracks whether a pool is opening a connection.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use tokio::time::Instant;

/// The deadlines of the logins that have begun.
#[derive(Default)]
pub(super) struct Logins(Vec<Weak<Instant>>);

/// A login is in progress until this is dropped, or until its timeout. The timeout is needed
/// because a job can stop polling a login without dropping it.
#[must_use]
pub(super) struct Login {
    _deadline: Arc<Instant>,
}

impl Logins {
    pub(super) fn begin(&mut self, timeout: Duration) -> Login {
        self.0.retain(|deadline| deadline.strong_count() > 0);
        let deadline = Arc::new(Instant::now() + timeout);
        self.0.push(Arc::downgrade(&deadline));
        Login { _deadline: deadline }
    }

    pub(super) fn any_in_progress(&self) -> bool {
        self.0.iter().filter_map(Weak::upgrade).any(|deadline| Instant::now() < *deadline)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(5);

    #[tokio::test(start_paused = true)]
    async fn a_dropped_login_ends_and_leaves_the_others() {
        let mut logins = Logins::default();
        let first = logins.begin(TIMEOUT);
        let second = logins.begin(TIMEOUT);
        drop(second);
        assert!(logins.any_in_progress());
        drop(first);
        assert!(!logins.any_in_progress());
    }

    #[tokio::test(start_paused = true)]
    async fn a_login_that_is_not_polled_ends_at_its_timeout() {
        let mut logins = Logins::default();
        let _login = logins.begin(TIMEOUT);
        tokio::time::advance(TIMEOUT / 2).await;
        assert!(logins.any_in_progress());
        tokio::time::advance(TIMEOUT / 2).await;
        assert!(!logins.any_in_progress());
    }
}
