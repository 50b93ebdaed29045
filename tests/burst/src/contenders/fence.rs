//! A cron job for each row, in its first period and in the next. Registering the schedules is not
//! timed.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result, ensure};
use fence_runtime::{Error, Fence, FenceCtx, fenced_job};
use sqlx::Postgres;
use tokio::time::sleep;

use crate::{
    figures::Figures,
    workload::{AT_ONCE, JOBS, Workload},
};

/// In seconds: the time that the scheduler gets to register the jobs.
const REGISTRATION: u64 = 6;
/// How long before a period's end the CPU time is read.
const LEAD: Duration = Duration::from_millis(200);

#[fenced_job(lease = "tenant:{row}", cron = schedule.clone(), tz = "UTC", required = true)]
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

/// The jobs of all `slots` share the fenced connections.
pub async fn run(workload: &Workload, slots: usize) -> Result<Vec<Figures>> {
    let builder = Fence::builder(workload.pool.clone()).fenced_connections(AT_ONCE);
    let fence = builder.migrate().build().await?;
    let first = UNIX_EPOCH.elapsed()?.as_secs() + REGISTRATION;
    let second = first + if workload.is_delayed { 18 } else { 8 };
    let schedule = format!("{},{} * * * * *", first % 60, second % 60);

    let shared = workload.clone();
    let rows = || async { Ok::<_, Error>(Workload::rows()) };
    let job = move |row| update(row, schedule.clone(), shared.clone());
    fence.scheduler().concurrency(slots).each(rows, job).spawn();

    let mut bursts = Vec::new();
    for (earlier_bursts, due) in (0..).zip([first, second]) {
        let left = (UNIX_EPOCH + Duration::from_secs(due)).duration_since(SystemTime::now());
        let due = Instant::now() + left.context("the burst has outlasted its period")?;
        sleep((due - LEAD).saturating_duration_since(Instant::now())).await;
        let count = sqlx::query_scalar("SELECT count(*) FROM fenced_job_schedules");
        let registered: i64 = count.fetch_one(&workload.pool).await?;
        ensure!(registered == i64::from(JOBS), "only {registered} jobs were registered in time");
        bursts.push(workload.measure(earlier_bursts, async || Ok(due)).await?);
    }
    Ok(bursts)
}
