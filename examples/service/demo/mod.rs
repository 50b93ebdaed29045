//! The demo: kills a replica, replaces another and pauses a job, one event per period.

pub(crate) mod metrics;
pub(crate) mod process;
mod report;
pub(crate) mod serve;

use std::{path::PathBuf, time::Duration};

use anyhow::Context as _;
use fence_runtime::{Fence, LeaseName, LeaseStatus, admin::StatusQuery};
use sqlx::Sqlite;
use tokio::time::sleep;

use self::{
    process::Replica,
    report::{Report, Totals},
};
use crate::{
    job::{TABLES, invoices},
    replica::pool,
};

pub(crate) async fn run() -> anyhow::Result<Totals> {
    let directory = tempfile::Builder::new().prefix("fence-").tempdir()?;
    let mut demo = Demo::begin(directory.path().join("service.sqlite3")).await?;
    demo.report.next_period().await?;
    demo.kill_one().await?;
    demo.report.next_period().await?;
    demo.replace_one().await?;
    demo.report.next_period().await?;
    demo.pause_one().await?;
    demo.report.next_period().await?;
    demo.end().await
}

struct Demo {
    file: PathBuf,
    fence: Fence<Sqlite>,
    replicas: Vec<Replica>,
    report: Report,
}

impl Demo {
    /// Starts three replicas.
    async fn begin(file: PathBuf) -> anyhow::Result<Self> {
        let pool = pool(&file);
        sqlx::raw_sql(TABLES).execute(&pool).await?;
        let tenants = "INSERT INTO tenants VALUES ('alba'), ('birch'), ('cedar')";
        sqlx::raw_sql(tenants).execute(&pool).await?;
        let builder = Fence::builder(pool.clone()).holder("operator").protect(invoices());
        let fence = builder.migrate().build().await?;
        let report = Report::begin(pool).await?;
        report.note("A, B and C start")?;
        let replicas = ["A", "B", "C"].map(|name| Replica::start(name, &file));
        let replicas = replicas.into_iter().collect::<anyhow::Result<_>>()?;
        Ok(Self { file, fence, replicas, report })
    }

    async fn kill_one(&mut self) -> anyhow::Result<()> {
        let (replica, work) = self.take_busy().await?;
        drop(replica);
        Ok(self.report.note(format!("{work} and is killed; its lease expires"))?)
    }

    async fn replace_one(&mut self) -> anyhow::Result<()> {
        let (replica, work) = self.take_busy().await?;
        let took = replica.stop().await?.as_secs_f64();
        self.report.note(format!("{work} and receives SIGTERM; it exits {took:.1} s later"))?;
        self.start("D")
    }

    fn start(&mut self, name: &str) -> anyhow::Result<()> {
        self.replicas.push(Replica::start(name, &self.file)?);
        Ok(self.report.note(format!("{name} starts"))?)
    }

    async fn pause_one(&self) -> anyhow::Result<()> {
        let tenant = "alba";
        let lease = LeaseName::new(format!("tenant:{tenant}:billing"))?;
        self.fence.admin().pause_unknown_lease(&lease, "its prices are being changed").await?;
        sleep(Duration::from_secs(3)).await;
        self.fence.admin().resume(&lease, "its prices are changed").await?;
        Ok(self.report.note(format!("billing for {tenant} was paused for 3 s"))?)
    }

    /// Removes and returns a replica that is running a job, with a description of its progress.
    async fn take_busy(&mut self) -> anyhow::Result<(Replica, String)> {
        for _ in 0..1000 {
            let leases = self.fence.admin().status(&StatusQuery::new()).await?.leases;
            let busy = leases
                .into_iter()
                .filter_map(|it| it.lease)
                .find(|lease| lease.remaining.is_some());
            if let Some(LeaseStatus { lease, holder, progress: Some(progress), .. }) = busy {
                let place = self.replicas.iter().position(|replica| replica.name == holder);
                let place = place.with_context(|| format!("{holder} is not a replica"))?;
                let tenant = lease.split(':').nth(1).unwrap_or_default();
                let work = format!("{holder} is billing {tenant} ({progress})");
                return Ok((self.replicas.remove(place), work));
            }
            sleep(Duration::from_millis(10)).await;
        }
        anyhow::bail!("no replica started a job within 10 s")
    }

    async fn end(self) -> anyhow::Result<Totals> {
        for replica in self.replicas {
            replica.stop().await?;
        }
        self.report.totals().await
    }
}
