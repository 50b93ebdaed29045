//! A cron schedule for use without a job or a database.

use std::{fmt, iter::successors, sync::Arc};

use jiff::{Timestamp, ZonedDateTime, tz::TimeZone};

use super::cron::Cron;
use crate::base::error::Error;

#[doc = page!("api/CronSchedule")]
#[derive(Clone)]
pub struct CronSchedule(Arc<Cron>);

impl CronSchedule {
    /// The manual describes [the syntax](crate::manual::options#cron-schedules).
    ///
    /// # Errors
    /// [`ErrorKind::Config`](crate::ErrorKind::Config), with the mistake and its fix.
    pub fn parse(expression: &str, zone: &str) -> Result<Self, Error> {
        Cron::cached(&(expression.to_owned(), zone.to_owned())).map(Self)
    }

    /// The expression in English, without the zone. If some months lack its day, such as the 31st,
    /// a second sentence says that they are skipped.
    pub fn describe(&self) -> String {
        self.0.describe()
    }

    /// The zone, with the rules that jobs use.
    pub fn time_zone(&self) -> &TimeZone {
        &self.0.zone
    }

    /// The times after `time` at which a job is due, up to the year 4999.
    pub fn after(&self, time: Timestamp) -> impl Iterator<Item = ZonedDateTime> {
        let next = |micros: i64| self.0.after(micros.div_euclid(1_000_000)).map(|it| it.at);
        successors(next(time.as_microsecond()), move |last| next(*last)).map_while(|at| {
            Some(ZonedDateTime::new(Timestamp::from_microsecond(at).ok()?, self.0.zone.clone()))
        })
    }
}

/// The form that the status shows, such as `30 2 * * * Europe/Berlin`.
impl fmt::Display for CronSchedule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.text)
    }
}

impl fmt::Debug for CronSchedule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("CronSchedule").field(&self.0.text).finish()
    }
}
