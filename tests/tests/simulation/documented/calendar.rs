//! The manual's schedules cover calendar days, weeks and months, and a live job can move to them.
//!
//! All times are UTC in 2027. Berlin changes its clocks on 03-28 and 10-31.

use std::time::Duration;

use fence_runtime::{FencedJob, Work};
use fence_tests::{conformance, parked::HOUR, servers::sqlite};
use jiff::Timestamp;

use super::schedules;
use crate::{
    clock::Settable,
    service::{DAY, LEASE, Service},
    world::START,
};

conformance! { on postgres, sqlite, mysql, mariadb:
    the_monthly_job_covers_calendar_months_when_the_clocks_change,
    a_daily_job_moves_from_offset_to_delay,
    a_monthly_job_moves_to_delay,
}

const BERLIN: &str = "Europe/Berlin";

/// A service with one required job.
struct Timeline<D: Settable> {
    service: Service<D>,
    work: Work,
    now: i64,
}

impl<D: Settable> Timeline<D> {
    async fn new(db: D, work: Work) -> Self {
        Self { service: Service::new(db).await, work, now: START }
    }

    /// A new replica starts at `time`. It must run exactly these periods, and miss none.
    async fn expect(&mut self, time: &str, periods: &[&str]) {
        let then: Timestamp = format!("2027-{time}Z").parse().unwrap();
        self.service.set_clock_by(then.as_second() - self.now).await;
        self.now = then.as_second();
        self.service.restart().await;

        let job = || self.service.job(LEASE, self.work.clone().required(true));
        let mut replica = self.service.scheduler().job(job).stepped();
        replica.step().await;
        self.service.fence.released().await;
        assert_eq!(self.service.billed(), periods, "at {time}");
        assert_eq!(self.service.listed().await, [""; 0], "at {time}");
    }
}

fn daily_with_delay(hours: u32) -> Work {
    Work::every(DAY, Duration::ZERO).delay(HOUR * hours)
}

/// A job with `offset = "3h"` that has run on 03-20.
async fn running_with_offset<D: Settable>(db: D) -> Timeline<D> {
    let mut job = Timeline::new(db, Work::every(DAY, HOUR * 3)).await;
    job.expect("03-20 01:00", &[]).await;
    job.expect("03-20 03:00", &["03-19 03:00..03-20 03:00"]).await;
    job
}

async fn the_monthly_job_covers_calendar_months_when_the_clocks_change<D: Settable>(db: D) {
    let mut job = Timeline::new(db, schedules::job(7, BERLIN.into()).work()).await;
    job.expect("03-20 12:00", &[]).await;
    job.expect("04-01 00:59", &[]).await;
    job.expect("04-01 01:00", &["02-28 23:00..03-31 22:00"]).await;
    job.expect("05-01 01:00", &["03-31 22:00..04-30 22:00"]).await;
    job.expect("06-01 01:00", &["04-30 22:00..05-31 22:00"]).await;
    job.expect("07-01 01:00", &["05-31 22:00..06-30 22:00"]).await;
    job.expect("08-01 01:00", &["06-30 22:00..07-31 22:00"]).await;
    job.expect("09-01 01:00", &["07-31 22:00..08-31 22:00"]).await;
    job.expect("10-01 01:00", &["08-31 22:00..09-30 22:00"]).await;
    job.expect("11-01 01:59", &[]).await;
    job.expect("11-01 02:00", &["09-30 22:00..10-31 23:00"]).await;
}

#[tokio::test]
async fn a_local_day_has_23_hours_when_summer_time_begins() {
    let work = Work::cron("0 0 * * *", BERLIN).delay(HOUR * 3);
    let mut job = Timeline::new(sqlite().await, work).await;
    job.expect("03-27 12:00", &[]).await;
    job.expect("03-28 02:00", &["03-26 23:00..03-27 23:00"]).await;
    job.expect("03-29 01:00", &["03-27 23:00..03-28 22:00"]).await;
}

/// 03-15 is ten weeks after Monday, 01-04.
#[tokio::test]
async fn an_offset_of_four_days_starts_weeks_on_monday() {
    let mut weekly = Timeline::new(sqlite().await, Work::every(DAY * 7, DAY * 4)).await;
    weekly.expect("03-20 01:00", &[]).await;
    weekly.expect("03-22 00:00", &["03-15 00:00..03-22 00:00"]).await;

    let mut fortnightly = Timeline::new(sqlite().await, Work::every(DAY * 14, DAY * 4)).await;
    fortnightly.expect("03-20 01:00", &[]).await;
    fortnightly.expect("03-29 00:00", &["03-15 00:00..03-29 00:00"]).await;
}

#[tokio::test]
async fn a_new_job_does_not_owe_a_period_that_is_still_in_its_delay() {
    let mut job = Timeline::new(sqlite().await, daily_with_delay(3)).await;
    job.expect("03-20 01:00", &[]).await;
    job.expect("03-20 03:00", &[]).await;
    job.expect("03-21 03:00", &["03-20 00:00..03-21 00:00"]).await;
}

async fn a_daily_job_moves_from_offset_to_delay<D: Settable>(db: D) {
    move_to_delay(db, "03-20 12:00").await;
}

#[tokio::test]
async fn the_short_period_does_not_depend_on_the_time_of_the_deploy() {
    for deploy in ["03-20 03:01", "03-20 23:59", "03-21 01:00"] {
        move_to_delay(sqlite().await, deploy).await;
    }
}

async fn move_to_delay<D: Settable>(db: D, deploy: &str) {
    let mut job = running_with_offset(db).await;
    job.work = daily_with_delay(3);
    job.expect(deploy, &[]).await;
    job.expect("03-21 02:59", &[]).await;
    job.expect("03-21 03:00", &["03-20 03:00..03-21 00:00"]).await;
    job.expect("03-22 03:00", &["03-21 00:00..03-22 00:00"]).await;
}

#[tokio::test]
async fn an_old_replica_runs_a_waiting_period_without_the_delay() {
    let mut job = running_with_offset(sqlite().await).await;
    let old_work = std::mem::replace(&mut job.work, daily_with_delay(3));
    job.expect("03-21 00:01", &[]).await;
    job.work = old_work;
    job.expect("03-21 00:02", &["03-20 03:00..03-21 00:00"]).await;
}

#[tokio::test]
async fn an_offset_above_half_a_day_gives_one_long_period() {
    for deploy in ["03-20 23:00", "03-21 12:00"] {
        let mut job = Timeline::new(sqlite().await, Work::every(DAY, HOUR * 22)).await;
        job.expect("03-20 01:00", &[]).await;
        job.expect("03-20 22:00", &["03-19 22:00..03-20 22:00"]).await;
        job.work = daily_with_delay(22);
        job.expect(deploy, &[]).await;
        job.expect("03-21 22:00", &[]).await;
        job.expect("03-22 22:00", &["03-20 22:00..03-22 00:00"]).await;
    }
}

async fn a_monthly_job_moves_to_delay<D: Settable>(db: D) {
    let mut job = Timeline::new(db, Work::cron("30 2 1 * *", BERLIN)).await;
    job.expect("09-20 12:00", &[]).await;
    job.expect("10-01 00:30", &["09-01 00:30..10-01 00:30"]).await;

    job.work = Work::cron("0 0 1 * *", BERLIN).delay(Duration::from_mins(150));
    job.expect("10-10 12:00", &[]).await;
    job.expect("11-01 01:29", &[]).await;
    job.expect("11-01 01:30", &["10-01 00:30..10-31 23:00"]).await;
    job.expect("12-01 01:30", &["10-31 23:00..11-30 23:00"]).await;
}
