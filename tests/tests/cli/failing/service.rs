//! A replica whose job `bill` writes a row for each unit of work, if the bank lets it.

use std::{
    future::ready,
    sync::Mutex,
    time::{Duration, SystemTime},
};

use fence_runtime::{Fence, Work};
use fence_tests::{
    app::{eventually, on},
    jobs::{Job, job},
    parked::HOUR,
    servers::TestDb,
};
use tokio::sync::watch;

const YEAR: Duration = Duration::from_hours(365 * 24);
const OFTEN: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Bank {
    Works,
    Fails,
    Postpones,
    /// Until the test sets another value.
    Hangs,
}

pub(super) fn years_ago(years: u32) -> SystemTime {
    SystemTime::now() - YEAR * years
}

/// A required job whose latest period ended 100 days ago, at midnight.
pub(super) fn yearly() -> Work {
    let today = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs() / 86_400;
    let ended = SystemTime::UNIX_EPOCH + Duration::from_hours((today - 100) * 24);
    Work::every(YEAR, Duration::from_hours((today - 100) % 365 * 24)).required(true).starts(ended)
}

pub(super) fn payout() -> Work {
    Work::once("pay")
}

pub(super) struct Service<'d, D: TestDb> {
    db: &'d D,
    bank: watch::Sender<Bank>,
    replica: Mutex<Option<Fence<D::Db>>>,
}

impl<'d, D: TestDb> Service<'d, D> {
    pub(super) async fn new(db: &'d D) -> Self {
        db.sql("CREATE TABLE invoices (name varchar(200))").await;
        Self { db, bank: watch::Sender::new(Bank::Works), replica: Mutex::default() }
    }

    pub(super) fn set(&self, bank: Bank) {
        self.bank.send_replace(bank);
    }

    /// Replaces the replica. No backoff or postponement ends during a test.
    pub(super) async fn start(&self, tenants: usize, work: Work, bank: Bank) {
        self.stop().await;
        self.set(bank);
        let fence = self.db.fence().await;
        let bank = self.bank.subscribe();
        let work = work.name("bill").backoff(HOUR, HOUR);
        let bill = move |tenant| bill::<D>(tenant, bank.clone()).work(work.clone());
        let scheduler = fence.scheduler().each(move || ready(anyhow::Ok(0..tenants)), bill);
        scheduler.poll_interval(OFTEN).spawn();
        *self.replica.lock().unwrap() = Some(fence);
    }

    pub(super) async fn stop(&self) {
        let replica = self.replica.lock().unwrap().take();
        if let Some(fence) = replica {
            fence.shutdown(HOUR).await;
        }
    }

    /// As if the backoff had ended a moment ago.
    pub(super) async fn end_backoff(&self) {
        self.db.sql("UPDATE fenced_job_work SET retry_at = updated_at").await;
    }

    /// Waits until this many work rows meet the condition.
    pub(super) async fn await_rows(&self, condition: &str, count: i64) {
        let rows = format!("SELECT count(*) FROM fenced_job_work WHERE {condition}");
        eventually(condition, async || self.db.int(&rows).await == count).await;
    }

    pub(super) async fn billed(&self) -> i64 {
        self.db.int("SELECT count(*) FROM invoices").await
    }

    pub(super) async fn assert_billed_once(&self, units: i64) {
        let distinct = self.db.int("SELECT count(DISTINCT name) FROM invoices").await;
        assert_eq!([self.billed().await, distinct], [units; 2]);
    }
}

fn bill<D: TestDb>(
    tenant: usize,
    mut bank: watch::Receiver<Bank>,
) -> Job<'static, D::Db, (), anyhow::Error> {
    let bills = job(format!("tenant:{tenant}"), move |ctx| {
        Box::pin(async move {
            let response = *bank.wait_for(|it| *it != Bank::Hangs).await?;
            anyhow::ensure!(response != Bank::Fails, "no rates");
            if response == Bank::Postpones {
                return Err(ctx.postpone(HOUR).into());
            }
            let key = ctx.work_key().unwrap();
            let insert = format!("INSERT INTO invoices VALUES ('{tenant} {key}')");
            ctx.complete(async |tx| Ok(on::<D>(tx.executor(), insert).await.map(drop)?)).await
        })
    });
    // A renewal tells a run that it was revoked.
    bills.ttl(HOUR).renew(OFTEN * 5)
}
