//! A job that reads its period starts after that period's last transactions.
//!
//! The database's clock stands still in March 2027, so a wait by the local clock would fail these.

use std::time::Duration;

use fence_runtime::{Backend, Error, FenceCtx, FencedJob, Period, fenced_job};
use fence_tests::{app::eventually, conformance, witness};
use tokio::time::{Instant, sleep};

use crate::{
    clock::Settable,
    service::{DAY, Service},
};

conformance! { on sqlite, postgres, mysql, mariadb:
    a_row_that_commits_after_its_period_is_counted,
    a_job_that_passes_its_context_on_waits,
    other_runs_start_at_once,
}

const WAIT: Duration = Duration::from_secs(5);
const HALF_AN_HOUR: Duration = Duration::from_mins(30);

fn period_of<DB: Backend, L>(ctx: &FenceCtx<DB, L>) -> Result<Period, Error> {
    ctx.period()
}

#[fenced_job(lease = "count", every = "30s")]
async fn count<DB: Backend>(ctx: &FenceCtx<DB>) -> Result<(), Error> {
    ctx.period()?;
    let count = sqlx::query("INSERT INTO counts SELECT count(*) FROM entries");
    ctx.complete(async |tx| tx.terminal(count).await.map(drop)).await
}

#[fenced_job(lease = "helper", every = "1d", required = true, max_runtime = "20s")]
async fn in_helper<DB: Backend>(ctx: &FenceCtx<DB>) -> Result<(), Error> {
    period_of(ctx).map(drop)
}

#[fenced_job(lease = "sweep", every = "1d")]
async fn sweep<DB: Backend>(_: &FenceCtx<DB>) -> Result<(), Error> {
    Ok(())
}

#[fenced_job(lease = "eager", every = "1d", delay = "0s")]
async fn eager<DB: Backend>(ctx: &FenceCtx<DB>) -> Result<(), Error> {
    ctx.period().map(drop)
}

#[fenced_job(lease = "closing", every = "1d")]
async fn closing<DB: Backend>(ctx: &FenceCtx<DB>) -> Result<(), Error> {
    ctx.period().map(drop)
}

/// How long a call of `run_due` takes, which must run the job.
async fn time_to_run<D: Settable, J: FencedJob<Db = D::Db>>(
    service: &Service<D>,
    job: impl Fn() -> J + Send + Sync,
) -> Duration {
    let started = Instant::now();
    assert_eq!(service.scheduler().job(job).run_due().await.unwrap().succeeded, 1);
    started.elapsed()
}

async fn a_row_that_commits_after_its_period_is_counted<D: Settable>(db: D) {
    witness::real_time(&db, Duration::from_secs(2)).await;
    let service = Service::new(db).await;
    let db = &service.db;
    db.sql("CREATE TABLE entries (n integer); CREATE TABLE counts (n integer)").await;
    // The period ends now, so the job waits for 3 s.
    let handler = async {
        let acquired = "SELECT count(*) FROM fenced_job_leases WHERE owner_token <> ''";
        eventually("the run has its lease", async || db.int(acquired).await == 1).await;
        sleep(Duration::from_millis(500)).await;
        db.sql("INSERT INTO entries VALUES (1)").await;
    };
    let (took, ()) = tokio::join!(time_to_run(&service, count), handler);
    assert_eq!(db.int("SELECT n FROM counts").await, 1);
    assert!(took < WAIT, "the wait is at most a tenth of the period, but the run took {took:?}");
}

async fn a_job_that_passes_its_context_on_waits<D: Settable>(db: D) {
    witness::real_time(&db, Duration::from_secs(2)).await;
    let service = Service::new(db).await;
    service.wait(DAY - HALF_AN_HOUR).await;
    let started = Instant::now();
    service.fence.run(in_helper()).await.unwrap();
    let tenth_of_max_runtime = Duration::from_secs(2);
    assert!((tenth_of_max_runtime..WAIT).contains(&started.elapsed()), "{:?}", started.elapsed());
}

async fn other_runs_start_at_once<D: Settable>(db: D) {
    witness::real_time(&db, WAIT / 2).await;
    let service = Service::new(db).await;
    service.wait(DAY - HALF_AN_HOUR).await;
    assert!(time_to_run(&service, sweep).await < WAIT);
    assert!(time_to_run(&service, eager).await < WAIT);
    service.wait(WAIT).await;
    assert!(time_to_run(&service, closing).await < WAIT);
}
