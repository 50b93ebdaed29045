//! When failed work is retried, and how often.

use std::time::Duration;

use crate::base::{
    error::{Error, ErrorKind},
    limits::{LONGEST_PERIOD, jittered},
};

pub(crate) const DEFAULT_BACKOFF: (Duration, Duration) =
    (Duration::from_secs(30), Duration::from_hours(1));

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Retry {
    /// The first delay and the cap.
    pub(super) backoff: Option<(Duration, Duration)>,
    pub(super) max_attempts: Option<u32>,
}

impl Retry {
    /// Whether the job sets `backoff` or `max_attempts`.
    pub(crate) fn is_set(&self) -> bool {
        self.backoff.is_some() || self.max_attempts.is_some()
    }

    pub(crate) fn max_attempts(&self) -> Option<u32> {
        self.max_attempts
    }

    /// The delay after a failed attempt. Attempts count from 1.
    pub(crate) fn delay(&self, attempt: i64) -> Duration {
        let (first, cap) = self.backoff.unwrap_or(DEFAULT_BACKOFF);
        let doubled = (1..attempt.min(64)).fold(first, |delay, _| delay.saturating_mul(2));
        jittered(doubled.min(cap))
    }

    pub(crate) fn longest_delay(&self) -> Duration {
        self.backoff.unwrap_or(DEFAULT_BACKOFF).1
    }

    pub(super) fn check(&self) -> Result<(), Error> {
        let (first, cap) = self.backoff.unwrap_or(DEFAULT_BACKOFF);
        let message = if first.is_zero() {
            "`backoff` must be greater than zero".into()
        } else if first > cap {
            format!("`backoff` starts at {first:?}, above its cap of {cap:?}: swap the two")
        } else if cap > LONGEST_PERIOD {
            format!("the cap of `backoff` ({cap:?}) must be at most 365 days")
        } else if self.max_attempts == Some(0) {
            "`max_attempts` must be at least 1: it includes the first attempt".into()
        } else {
            return Ok(());
        };
        Err(Error::new(ErrorKind::Config, message))
    }
}
