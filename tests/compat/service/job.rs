//! The job, which writes a row to `effects` with its step and with its completion.

use std::{
    marker::PhantomData,
    time::{Duration, UNIX_EPOCH},
};

use anyhow::{Result, bail};
use fence_runtime::{
    Backend, Error, FenceCtx, FencedJob, Lease, LeaseName, LeaseOptions, Start, Work,
};
use sqlx::AssertSqlSafe;
use tokio::sync::Notify;

use crate::{
    FORMAT,
    protocol::{End, Job, Kind},
};

const BACKOFF: Duration = Duration::from_mins(5);

pub static HOLDING: Notify = Notify::const_new();
pub static RELEASED: Notify = Notify::const_new();

pub struct Runnable<DB>(Job, PhantomData<fn() -> DB>);

pub fn runnable<DB>(job: Job) -> Runnable<DB> {
    Runnable(job, PhantomData)
}

pub struct Named(String);

impl Lease for Named {
    fn lease_name(&self) -> Result<LeaseName, Error> {
        LeaseName::new(self.0.clone())
    }
}

impl<DB: Backend> FencedJob for Runnable<DB> {
    type Db = DB;
    type Lease = Named;
    type Output = ();
    type Error = anyhow::Error;

    fn name(&self) -> &'static str {
        "job"
    }

    fn lease(&self) -> Named {
        Named(self.0.lease.clone())
    }

    fn options(&self) -> LeaseOptions {
        let options = LeaseOptions::new();
        #[cfg(feature = "release")]
        let options = options.fenced_pool(self.0.has_pool);
        options.ttl(Duration::from_mins(30))
    }

    fn work(&self) -> Work {
        let Job { name, kind, catch_up, max_attempts, .. } = &self.0;
        let work = match kind {
            Kind::Cron(expression) => Work::cron(expression, "Europe/Berlin").catch_up(*catch_up),
            Kind::EveryHours(hours) => {
                Work::every(Duration::from_hours(*hours), Duration::ZERO).catch_up(*catch_up)
            }
            Kind::Once(key) => Work::once(key),
            Kind::Continuous => return Work::unnamed().name(name).backoff(BACKOFF, BACKOFF),
        };
        #[cfg(feature = "release")]
        let work = work.required(true).delay(Duration::from_hours(self.0.delay_hours));
        #[cfg(feature = "tree")]
        let work = work.enabled(self.0.is_enabled);
        work.name(name).max_attempts(*max_attempts).backoff(BACKOFF, BACKOFF)
    }

    async fn run(self, ctx: &FenceCtx<DB, Named>, _: Start) -> Result<()> {
        let job = self.0;
        #[cfg(feature = "format-6")]
        if job.has_step {
            let debit = effect(ctx, &job, "debit");
            ctx.step("debit", async |tx| tx.terminal(sqlx::query(debit)).await.map(drop)).await?;
        }
        #[cfg(feature = "release")]
        write_through_pool(ctx, &job, "early").await?;
        match job.end {
            End::Succeeds => {}
            End::Fails => bail!("the bank's reply: ü"),
            End::Holds => {
                HOLDING.notify_one();
                RELEASED.notified().await;
            }
        }
        #[cfg(feature = "release")]
        write_through_pool(ctx, &job, "late").await?;
        if job.kind == Kind::Continuous {
            ctx.progress(&format!("format {FORMAT}")).await?;
            ctx.stopping().await;
            return Ok(());
        }
        let done = effect(ctx, &job, "done");
        ctx.complete(async |tx| tx.terminal(sqlx::query(done)).await).await?;
        Ok(())
    }
}

/// `Any` selects the driver, because generic code cannot run a query on a pool.
#[cfg(feature = "release")]
async fn write_through_pool<DB: Backend>(
    ctx: &FenceCtx<DB, Named>,
    job: &Job,
    step: &str,
) -> Result<()> {
    if !job.has_pool {
        return Ok(());
    }
    let pool: Box<dyn std::any::Any + Send + Sync> = Box::new(ctx.fenced_pool().await?);
    let write = sqlx::raw_sql(effect(ctx, job, step));
    if let Some(pool) = pool.downcast_ref::<sqlx::PgPool>() {
        write.execute(pool).await?;
    } else if let Some(pool) = pool.downcast_ref::<sqlx::MySqlPool>() {
        write.execute(pool).await?;
    }
    Ok(())
}

fn effect<DB: Backend>(ctx: &FenceCtx<DB, Named>, job: &Job, step: &str) -> AssertSqlSafe<String> {
    let period = ctx.period().map_or([UNIX_EPOCH; 2], |it| [it.previous(), it.at()]);
    let [start, end] = period.map(|time| time.duration_since(UNIX_EPOCH).unwrap().as_secs());
    let (Job { lease, name, .. }, key) = (job, ctx.work_key().unwrap_or_default());
    let attempt = ctx.attempt().unwrap_or(0);
    AssertSqlSafe(format!(
        "INSERT INTO effects VALUES \
         ('{lease}', '{name}', '{key}', '{step}', {FORMAT}, {attempt}, {start}, {end})"
    ))
}
