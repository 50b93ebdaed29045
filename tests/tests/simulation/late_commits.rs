//! A job that reads its period starts after that period's last transactions.
//!
//! The database's clock stands still in March 2027, so a wait by the local clock would fail these.

use std::time::Duration;

use fence_runtime::{Backend, Error, ErrorKind, FenceCtx, FencedJob, Period, RunError, fenced_job};
use fence_tests::{app::eventually, conformance, parked::HOUR, witness};
use tokio::time::{Instant, sleep};

use crate::{
    clock::Settable,
    service::{DAY, Service, WORK_ROWS},
};

conformance! { on sqlite, postgres, mysql, mariadb:
    a_row_that_commits_after_its_period_is_counted,
    a_job_that_passes_its_context_on_waits,
    other_runs_start_at_once,
    a_waiting_period_leaves_the_slots_to_its_neighbors,
    a_trigger_does_not_end_the_wait,
    a_shutdown_ends_the_wait_without_an_attempt,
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

#[fenced_job(lease = "tenant:{tenant}", cron = "0 0 * * *")]
async fn bill<DB: Backend>(ctx: &FenceCtx<DB>, tenant: u8) -> Result<(), Error> {
    ctx.period().map(drop)
}

#[fenced_job(lease = "neighbor", every = "1s")]
async fn neighbor<DB: Backend>(_: &FenceCtx<DB>) -> Result<(), Error> {
    Ok(())
}

const BILLED: &str = "SELECT count(*) FROM fenced_job_done WHERE lease_name LIKE 'tenant:%'";
const SECOND: Duration = Duration::from_secs(1);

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

async fn a_waiting_period_leaves_the_slots_to_its_neighbors<D: Settable>(db: D) {
    let service = Service::new(db).await;
    let db = &service.db;
    let replica = || service.scheduler().each(async || anyhow::Ok(0..4), bill).job(neighbor);
    let mut running = replica().stepped();
    running.step().await;
    service.wait(DAY - HALF_AN_HOUR).await;
    let neighbors_runs = "SELECT count(*) FROM fenced_job_done WHERE lease_name = 'neighbor'";
    // The second day is planned from memory.
    for billed in [0, 4] {
        let earlier = db.int(neighbors_runs).await;
        for second in 1..=5 {
            running.step().await;
            if billed == 0 {
                replica().stepped().step().await;
            }
            assert_eq!(db.int(BILLED).await, billed);
            assert_eq!(db.int(neighbors_runs).await, earlier + second);
            assert_eq!(db.int(WORK_ROWS).await, 0);
            service.wait(SECOND).await;
        }
        running.step().await;
        assert_eq!(db.int(BILLED).await, billed + 4);
        service.wait(DAY - WAIT).await;
    }
}

async fn a_trigger_does_not_end_the_wait<D: Settable>(db: D) {
    let service = Service::new(db).await;
    let mut replica = service.scheduler().job(|| bill(0)).stepped();
    replica.step().await;
    service.wait(DAY - HALF_AN_HOUR + SECOND).await;
    service.admin.trigger(&"tenant:0".parse().unwrap(), None, "impatience").await.unwrap();
    replica.step().await;
    assert_eq!(service.db.int(BILLED).await, 0);
    service.wait(WAIT).await;
    replica.step().await;
    assert_eq!(service.db.int(BILLED).await, 1);
}

async fn a_shutdown_ends_the_wait_without_an_attempt<D: Settable>(db: D) {
    witness::real_time(&db, Duration::from_secs(2)).await;
    let mut service = Service::new(db).await;
    let jobs = || (0..3).map(bill::<D::Db>);
    for job in jobs() {
        assert!(service.fence.run(job).await.unwrap_err().is_skipped());
    }
    service.wait(DAY - HALF_AN_HOUR).await;
    let (db, fence) = (&service.db, &service.fence);
    let started = fence.start(bill(0)).await.unwrap();
    let shutdown = async {
        let running = "SELECT count(*) FROM fenced_job_work WHERE state = 'running'";
        eventually("the runs wait", async || db.int(running).await == 3).await;
        fence.shutdown(HOUR).await
    };
    let due = service.scheduler().job(|| bill(2)).run_due();
    let (ran, due, cut_off) = tokio::join!(fence.run(bill(1)), due, shutdown);
    assert!(cut_off.is_empty());
    assert!(matches!(ran, Err(RunError::ShuttingDown(_))), "{ran:?}");
    assert!(matches!(started.await, Err(RunError::ShuttingDown(_))));
    assert_eq!(due.unwrap_err().kind(), ErrorKind::ShuttingDown);
    assert_eq!(db.int(format!("{WORK_ROWS} WHERE attempts = 0 AND state = 'waiting'")).await, 3);
    assert_eq!(db.int(BILLED).await, 0);

    service.wait(WAIT).await;
    service.restart().await;
    for job in jobs() {
        service.fence.run(job).await.unwrap();
    }
}
