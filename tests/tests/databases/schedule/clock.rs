//! Sets a database's clock to a date and time in UTC. The clock stands still in between.

use std::sync::atomic::Ordering::SeqCst;

use fence_runtime::Fence;
use fence_tests::parked::HOUR;
use jiff::{civil::DateTime, tz::TimeZone};
use sqlx::Pool;

use super::{EFFECTS, YEAR};
use crate::settable_clock::Now;
pub(super) use crate::settable_clock::Settable;

pub(super) struct Clock<D: Settable> {
    now: Now,
    pool: Pool<D::Db>,
}

impl<D: Settable> Clock<D> {
    /// Also creates the table `effects`.
    pub(super) async fn install(db: &D, time: &str) -> Self {
        db.sql(EFFECTS).await;
        let now = Now::default();
        let clock = Self { pool: db.install(&now).await, now };
        clock.set(db, time).await;
        clock
    }

    /// `time` has the form `2027-01-31 09:30`.
    pub(super) async fn set(&self, db: &D, time: &str) {
        let time = TimeZone::UTC.to_timestamp(time.parse::<DateTime>().unwrap()).unwrap();
        db.move_clock(&self.now, time.as_second() - self.now.load(SeqCst)).await;
    }

    pub(super) async fn advance(&self, db: &D, minutes: i64) {
        db.move_clock(&self.now, minutes * 60).await;
    }

    /// Lets a second pass. A scheduler that finds a lease briefly held retries a few milliseconds
    /// later by the database's clock, and a clock that stands still would never get there.
    pub(super) async fn tick(&self, db: &D) {
        db.move_clock(&self.now, 1).await;
    }

    /// Microseconds since 1970, as fence stores times.
    pub(super) fn now(&self) -> i64 {
        self.now.load(SeqCst) * 1_000_000
    }

    /// A fence with a history, whose connections see this clock.
    pub(super) async fn replica(&self, db: &D, who: &str) -> Fence<D::Db> {
        let builder = db.builder(self.pool.clone()).holder(who).default_ttl(HOUR);
        builder.history(YEAR * 50).build().await.unwrap()
    }
}
