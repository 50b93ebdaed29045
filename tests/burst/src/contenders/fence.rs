//! A cron job for each row, in its first period. Registering the schedules is not timed.

use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Result, ensure};
use fence_runtime::{Error, Fence, FenceCtx, fenced_job};
use sqlx::Postgres;
use tokio::time::sleep;

use crate::workload::{AT_ONCE, JOBS, Workload};

/// In seconds: the time that the scheduler gets to register the jobs.
const REGISTRATION: u64 = 12;

#[fenced_job(lease = "tenant:{row}", cron = schedule.clone(), tz = "UTC", required = false)]
async fn update(
    ctx: &FenceCtx<Postgres>,
    row: i64,
    schedule: String,
    workload: Workload,
) -> Result<(), Error> {
    ctx.complete(async |tx| tx.terminal(Workload::write(row)).await).await?;
    workload.finish_one();
    Ok(())
}

pub async fn run(workload: &Workload) -> Result<Duration> {
    let builder = Fence::builder(workload.pool.clone()).fenced_connections(AT_ONCE);
    let fence = builder.migrate().build().await?;
    let due = UNIX_EPOCH.elapsed()?.as_secs() + REGISTRATION;
    let schedule = format!("{} {} {} * * *", due % 60, due / 60 % 60, due / 3600 % 24);
    let due = UNIX_EPOCH + Duration::from_secs(due);

    let shared = workload.clone();
    let rows = || async { Ok::<_, Error>(Workload::rows()) };
    let job = move |row| update(row, schedule.clone(), shared.clone());
    fence.scheduler().concurrency(AT_ONCE).each(rows, job).spawn();

    sleep(Duration::from_secs(REGISTRATION - 2)).await;
    let count = sqlx::query_scalar("SELECT count(*) FROM fenced_job_schedules");
    let registered: i64 = count.fetch_one(&workload.pool).await?;
    ensure!(registered == i64::from(JOBS), "only {registered} jobs were registered in time");
    workload.all_finished().await?;
    Ok(due.elapsed()?)
}
