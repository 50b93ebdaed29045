//! How long a run waits for a lease that another run has, and how often it tries to acquire it.
//!
//! Each delay is random, between zero and an interval, so that many waiting runs do not query at
//! once. While a run of this process has the lease, they
//! [share their queries](crate::lease::state::own_holder).

use std::time::Duration;

use tokio::time::Instant;

use crate::{
    base::limits::drawn_from,
    lease::{run_error::Contended, state::own_holder::StillHeld},
};

/// The longest and the shortest interval from which a waiting run draws the delay before its next
/// attempt.
pub(super) const WAITING_INTERVAL: Duration = Duration::from_secs(1);
const LEAST_WAITING_INTERVAL: Duration = Duration::from_millis(50);
/// After this many other runs have had the lease, a waiting run polls twice as often.
const TURNS_TO_HALF_AN_INTERVAL: f64 = 32.0;
/// The first interval where the lease is free but its row is locked: most often for a moment.
const LOCKED_INTERVAL: Duration = Duration::from_millis(5);
/// How long a run retries such a lease, even without the option `wait`.
const LEAST_LOCKED_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) struct Waiting {
    started: Instant,
    wait: Duration,
    /// The fencing token of the first holder that this run has met.
    first_token: Option<i64>,
    /// That of the last one, and when this run met it first.
    last_token: Option<(i64, Instant)>,
    /// Since when the lease is free, but its row locked.
    locked_since: Option<Instant>,
}

impl Waiting {
    /// For a run that is to wait this long.
    pub(crate) fn new(wait: Duration) -> Self {
        let started = Instant::now();
        Self { started, wait, first_token: None, last_token: None, locked_since: None }
    }

    pub(crate) fn left(&self) -> Duration {
        self.wait.saturating_sub(self.started.elapsed())
    }

    /// The delay before the next attempt. The previous attempt was made at `sent`. `None`: the run
    /// has waited long enough.
    pub(crate) fn next_delay(&mut self, contended: &Contended, sent: Instant) -> Option<Duration> {
        if !contended.remaining.is_zero() {
            return self.delay_while_held(contended.fence_token, contended.remaining, sent);
        }
        // The row is locked by a renewal or by another run's acquire, usually for a moment. But a
        // fenced transaction of the last holder may last.
        let locked = self.locked_since.get_or_insert(sent).elapsed();
        let left = self.left().max(LEAST_LOCKED_TIMEOUT.saturating_sub(locked));
        draw(locked.clamp(LOCKED_INTERVAL, WAITING_INTERVAL), left)
    }

    /// The same after another run's response. This run asks no later than that one would.
    pub(super) fn further_delay(
        &mut self,
        StillHeld { token, age }: StillHeld,
    ) -> Option<Duration> {
        self.delay_while_held(token, WAITING_INTERVAL.saturating_sub(age), Instant::now())
    }

    fn delay_while_held(
        &mut self,
        token: i64,
        longest: Duration,
        seen: Instant,
    ) -> Option<Duration> {
        self.locked_since = None;
        let interval = self.interval(token, seen);
        draw(longest.min(interval).max(LEAST_WAITING_INTERVAL), self.left())
    }

    /// If the lease changes hands often, a run that has waited through many owners polls more often
    /// than newer runs. Otherwise a run that has just ended and starts again would always be first.
    fn interval(&mut self, token: i64, sent: Instant) -> Duration {
        let first = *self.first_token.get_or_insert(token);
        let (_, met) = *match &mut self.last_token {
            Some(last) if last.0 == token => last,
            last => last.insert((token, sent)),
        };
        if met.elapsed() >= WAITING_INTERVAL {
            return WAITING_INTERVAL;
        }
        let turns = token.saturating_sub(first).max(0) as f64;
        WAITING_INTERVAL.div_f64(1.0 + turns / TURNS_TO_HALF_AN_INTERVAL)
    }
}

fn draw(interval: Duration, left: Duration) -> Option<Duration> {
    (!left.is_zero()).then(|| drawn_from(interval).min(left))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A time in the future, so that a stall cannot make it old.
    fn just_now() -> Instant {
        Instant::now() + Duration::from_secs(3600)
    }

    #[test]
    fn a_run_asks_more_often_the_more_others_have_passed_it() {
        let mut waiting = Waiting::new(Duration::MAX);
        let intervals = [100, 100, 132, 196].map(|token| waiting.interval(token, just_now()));
        assert_eq!(intervals.map(|it| it.as_millis()), [1000, 1000, 500, 250]);
    }

    #[test]
    fn it_asks_seldom_again_once_a_holder_stays() {
        let mut waiting = Waiting::new(Duration::MAX);
        waiting.interval(100, just_now());
        let met = Instant::now() - WAITING_INTERVAL;
        let intervals = [met, just_now()].map(|sent| waiting.interval(196, sent));
        assert_eq!(intervals, [WAITING_INTERVAL; 2]);
    }
}
