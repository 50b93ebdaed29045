//! The two clocks that the core is given.

use tokio::time::Instant;

use super::core::Now;
use crate::{base::model::micros::micros, work::plan::snapshot::CLOCK_TOLERANCE};

pub(super) struct Clock {
    started: Instant,
    /// The database's clock was at least `reading` at `read_at`.
    reading: i64,
    read_at: Instant,
    /// The local time of a stepped scheduler, which stands still during a step.
    pub(super) fixed_local: Option<i64>,
}

impl Clock {
    pub(super) fn new() -> Self {
        let started = Instant::now();
        Self { started, reading: 0, read_at: started, fixed_local: None }
    }

    pub(super) fn now(&self) -> Now {
        let now = Instant::now();
        Now {
            local: self.fixed_local.unwrap_or_else(|| micros(now - self.started)),
            database: self.reading.saturating_add(micros(now - self.read_at)),
        }
    }

    /// How far the database's clock has moved from the previous reading to this one.
    pub(super) fn change_until(&self, reading: i64) -> i64 {
        reading.saturating_sub(self.reading)
    }

    /// Returns whether the clock has gone back so far that stored times no longer count.
    pub(super) fn set(&mut self, reading: i64, read_at: Instant) -> bool {
        let has_gone_back = self.change_until(reading) < -CLOCK_TOLERANCE;
        self.reading = reading;
        self.read_at = read_at;
        has_gone_back
    }
}
