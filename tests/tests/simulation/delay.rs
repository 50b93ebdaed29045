//! The option `delay`. The clock starts at 00:30 UTC on 03-20.

mod operators;
mod random;
mod runs;

use std::time::{Duration, SystemTime};

use fence_runtime::{
    Work,
    admin::{Health, JobStatus},
};
use fence_tests::parked::HOUR;

use crate::{
    clock::Settable,
    service::{DAY, LEASE, Service, lease},
};

const MINUTE: Duration = Duration::from_secs(60);
const NOTHING: [&str; 0] = [];
const MARCH_19: &str = "03-19 00:00..03-20 00:00";
const MARCH_20: &str = "03-20 00:00..03-21 00:00";

/// Closes yesterday at 03:00.
fn closing() -> Work {
    Work::every(DAY, Duration::ZERO)
        .delay(HOUR * 3)
        .name("bill")
        .required(true)
        .starts("2027-03-20")
}

/// Processes each hour four and a half hours after its end.
fn lagging() -> Work {
    Work::cron("0 * * * *", "UTC").delay(MINUTE * 270).name("bill").required(true)
}

/// The period of `lagging` that starts at this hour of 03-20.
fn hour(start: u32) -> String {
    format!("03-20 {start:02}:00..03-20 {:02}:00", start + 1)
}

fn time(time: SystemTime) -> String {
    jiff::Timestamp::try_from(time).unwrap().strftime("%m-%d %H:%M").to_string()
}

impl<D: Settable> Service<D> {
    /// Returns the periods that a new replica bills after this time.
    async fn bills_after(&self, time: Duration, work: &Work) -> Vec<String> {
        self.wait(time).await;
        self.work(work).await;
        self.billed()
    }

    async fn schedule_status(&self) -> JobStatus {
        self.admin.lease(&lease()).await.unwrap().unwrap().jobs.remove(0)
    }

    /// The lease's status and the job's summary must agree.
    async fn assert_healthy_until(&self, next_run: &str) {
        assert_eq!(self.status(LEASE).await, (Health::Ok, String::new()));
        assert_eq!(time(self.schedule_status().await.next_run.unwrap()), next_run);
        let summary = self.summary().await;
        assert_eq!((summary.ok, summary.late), (1, 0));
        assert_eq!(time(summary.next_run.unwrap()), next_run);
    }
}
