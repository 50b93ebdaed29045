//! Counts the failures of the keeper's connection, and derives retry delays and timeouts from them.

use std::{sync::Arc, time::Duration};

use tokio::time::Instant;
use tracing::{debug, info, warn};

use super::roster::Roster;
use crate::base::limits::{FIRST_RETRY_DELAY, jittered};

/// Log filters name this target, so it does not follow the module path.
const TARGET: &str = "fence_runtime::keeper::backoff";

const LONGEST_RETRY_DELAY: Duration = Duration::from_secs(1);

/// The failures since the last successful query.
#[derive(Default)]
pub(super) struct Backoff(Option<Failures>);

struct Failures {
    count: u32,
    first: Instant,
    last: Instant,
    delay: Duration,
    error: Arc<str>,
    /// The keeper has logged that leases may be lost.
    was_reported: bool,
}

impl Failures {
    /// The keeper does not retry while it has no lease, so the time since the last one is left out.
    fn duration(&self) -> Duration {
        self.last - self.first
    }
}

impl Backoff {
    pub(super) fn succeeded(&mut self) {
        if let Some(failures) = self.0.take().filter(|failures| failures.was_reported) {
            let failed_for = failures.duration();
            let tries = failures.count;
            info!(target: TARGET, ?failed_for, tries, "leases can be renewed again");
        }
    }

    /// The first failure is not reported: it may be a connection that was closed while it was idle.
    /// Any write locks a SQLite file, so a lock is reported only when a deadline is near.
    pub(super) fn failed(&mut self, error: &str, roster: &Roster) {
        let now = Instant::now();
        let at_stake = roster.at_stake();
        let is_harmless = is_file_locked(error) && !roster.has_near_deadline(now);
        let error = with_advice(error);
        let failures = self.0.get_or_insert_with(|| Failures {
            count: 0,
            first: now,
            last: now,
            delay: FIRST_RETRY_DELAY,
            error: error.clone(),
            was_reported: false,
        });
        let doubled = FIRST_RETRY_DELAY.saturating_mul(1 << failures.count.min(10));
        failures.delay = jittered(doubled.min(LONGEST_RETRY_DELAY));
        failures.count += 1;
        (failures.last, failures.error) = (now, error.clone());
        if failures.count >= 2 && !failures.was_reported && at_stake > 0 && !is_harmless {
            failures.was_reported = true;
            let message =
                "leases cannot be renewed at present: they are lost when their deadlines pass";
            warn!(target: TARGET, leases = at_stake, %error, "{message}");
        } else {
            debug!(
                target: TARGET,
                tries = failures.count, %error,
                "renewal or release failed; retrying"
            );
        }
    }

    pub(super) fn has_logged_outage(&self) -> bool {
        self.0.as_ref().is_some_and(|failures| failures.was_reported)
    }

    /// When to retry. `shortest` is the shortest renewal timeout of any lease.
    pub(super) fn retry_at(&self, shortest: Option<Duration>) -> Option<Instant> {
        let failures = self.0.as_ref()?;
        let delay = shortest.map_or(failures.delay, |timeout| failures.delay.min(timeout / 4));
        Some(failures.last + delay)
    }

    /// The response timeout. It grows with each failure, so that a slow connection is not closed
    /// again and again. The first failure does not count, because that connection had most likely
    /// died while it was idle.
    pub(super) fn lengthened(&self, timeout: Duration) -> Duration {
        let failures = self.0.as_ref().map_or(0, |failures| failures.count.saturating_sub(1));
        timeout * (1 << failures.min(10))
    }

    /// The latest error, while the failures last.
    pub(super) fn last_error(&self) -> Option<&Arc<str>> {
        self.0.as_ref().map(|failures| &failures.error)
    }
}

fn is_file_locked(error: &str) -> bool {
    error.contains("database is locked")
}

/// SQLite has one writer. If the job's own VACUUM outlasts the TTL, each retry loses its lease too.
fn with_advice(error: &str) -> Arc<str> {
    if !is_file_locked(error) {
        return error.into();
    }
    format!("{error}. If a long write such as VACUUM locks the file, set a longer `ttl`").into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{base::model::lease::LeaseOptions, lease::keeper::held_lease::tests::held};

    /// Whether two failures are reported, so long after the renewal of a lease with a TTL of 30 s.
    async fn is_reported(error: &str, seconds: u64) -> bool {
        let mut roster = Roster::default();
        roster.add(held(LeaseOptions::new()));
        tokio::time::advance(Duration::from_secs(seconds)).await;
        let mut backoff = Backoff::default();
        backoff.failed(error, &roster);
        backoff.failed(error, &roster);
        backoff.has_logged_outage()
    }

    #[tokio::test(start_paused = true)]
    async fn the_idle_time_after_an_outage_is_no_part_of_it() {
        let mut backoff = Backoff::default();
        for seconds in [20, 3600] {
            backoff.failed("connection refused", &Roster::default());
            tokio::time::advance(Duration::from_secs(seconds)).await;
        }
        assert_eq!(backoff.0.unwrap().duration(), Duration::from_secs(20));
    }

    #[tokio::test(start_paused = true)]
    async fn a_locked_file_is_reported_in_the_last_third_of_the_ttl() {
        assert!(!is_reported("database is locked", 19).await);
        assert!(is_reported("database is locked", 20).await);
        assert!(is_reported("connection refused", 10).await);
    }
}
