//! The jobs of the manual bill each period once under a trigger and a schedule move.

use std::time::Duration;

use fence_runtime::{FenceCtx, FencedJob, LeaseOptions, Start, Work};
use fence_tests::servers::{TestDb, postgres, sqlite};

use crate::{clock::Settable, service::Service};

mod calendar;
mod daily_closing;
#[allow(dead_code, reason = "the test `recipes` runs the list of tenants")]
mod schedules {
    fence_tests_pages::include_example!("schedules#a-job-for-each-tenant");

    pub fn job(tenant: i64, zone: String) -> impl fence_runtime::FencedJob<Db = Postgres> {
        bill(tenant, zone)
    }
}

#[test]
fn the_manual_marks_rows_as_the_service_example_does() {
    let page = include_str!("../../../fence-runtime/docs/schedules.md");
    let example = include_str!("../../../examples/service/job.rs");
    let block = page.split("```").find_map(|block| block.strip_prefix("sql\n")).unwrap();
    for line in block.lines().filter(|line| !line.starts_with("--")) {
        // A statement ends where the example's string does.
        assert!(example.contains(&line.replace(';', "\";")), "{line}");
    }
}

/// A job, and its options after an edit.
struct Edited<J>(J, Option<Work>);

impl<J: FencedJob> FencedJob for Edited<J> {
    type Db = J::Db;
    type Lease = J::Lease;
    type Output = J::Output;
    type Error = J::Error;

    fn name(&self) -> &'static str {
        self.0.name()
    }

    fn lease(&self) -> J::Lease {
        self.0.lease()
    }

    fn options(&self) -> LeaseOptions {
        self.0.options()
    }

    fn work(&self) -> Work {
        self.1.clone().map(Work::reads_period).unwrap_or_else(|| self.0.work())
    }

    async fn run(
        self,
        ctx: &FenceCtx<J::Db, J::Lease>,
        start: Start,
    ) -> Result<J::Output, J::Error> {
        self.0.run(ctx, start).await
    }
}

/// Runs a job at each step, and triggers it afterwards. It is `moved` after three steps.
async fn live<D: Settable, J: FencedJob<Db = D::Db>>(
    service: &Service<D>,
    job: impl Fn() -> J + Send + Sync,
    moved: Work,
    hours: u64,
) {
    let lease = fence_runtime::Lease::lease_name(&job().lease()).unwrap();
    for step in 0..7 {
        let edit = (step >= 3).then(|| moved.clone().required(true));
        let mut replica = service.scheduler().job(|| Edited(job(), edit.clone())).stepped();
        replica.step().await;
        _ = service.admin.trigger(&lease, None, "impatience").await;
        replica.step().await;
        service.wait(Duration::from_hours(hours)).await;
    }
    assert!(service.listed().await.is_empty());
}

#[tokio::test]
async fn each_day_is_closed_once() {
    let service = Service::new(sqlite().await).await;
    let tables = "CREATE TABLE entries (booked_at);
                  CREATE TABLE closings (since PRIMARY KEY, until, entries)";
    service.db.sql(tables).await;
    let later = Work::every(Duration::from_hours(24), Duration::from_hours(5));
    live(&service, daily_closing::close_books, later.delay(Duration::from_hours(3)), 12).await;
    let periods = "SELECT group_concat(strftime('%dT%H..', since, 'unixepoch')
                       || strftime('%dT%H', until, 'unixepoch'), ' ') FROM closings";
    let expected = "20T00..21T00 21T00..22T05";
    assert_eq!(service.db.text(periods).await.unwrap(), expected);
}

#[cfg(feature = "servers")]
#[tokio::test]
async fn postgres_the_manual_bills_each_period_once() {
    let db = postgres().await;
    let service = Service::new(db).await;
    let table = "CREATE TABLE invoices (tenant bigint, since timestamptz, until timestamptz,
                 UNIQUE (tenant, since))";
    service.db.sql(table).await;

    let bill = || schedules::job(7, "UTC".into());
    live(&service, bill, Work::cron("0 0 28 * *", "UTC"), 15 * 24).await;
    let lease = "tenant:7:billing".parse().unwrap();
    service.admin.rerun(&lease, None, "2027-04", "why").await.unwrap();
    let moved = || Edited(bill(), Some(Work::cron("0 0 28 * *", "UTC").required(true)));
    // The rerun, and the period that has ended since.
    assert_eq!(service.scheduler().job(moved).run_due().await.unwrap().succeeded, 2);
    let periods = "SELECT string_agg(to_char(since, 'MM-DD..') || to_char(until, 'MM-DD'), ' ') \
                   FROM invoices";
    let expected = "03-01..04-01 04-01..05-01 05-01..05-28 05-28..06-28";
    assert_eq!(service.db.text(periods).await.unwrap(), expected);
}
