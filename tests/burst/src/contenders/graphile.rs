//! `graphile_worker`, with a local queue and batched completions. The time includes one bulk
//! insert.

use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use graphile_worker::{
    IntoTaskHandlerResult, JobSpec, LocalQueueConfig, TaskHandler, WorkerContext, WorkerOptions,
};
use serde::{Deserialize, Serialize};

use super::PREFETCHED;
use crate::{
    figures::Figures,
    workload::{AT_ONCE, Workload},
};

#[derive(Clone, Deserialize, Serialize)]
struct Update {
    row: i64,
}

impl TaskHandler for Update {
    const IDENTIFIER: &'static str = "update";

    async fn run(self, context: WorkerContext) -> impl IntoTaskHandlerResult {
        let workload: &Workload = context.get_ext().context("the worker has no workload")?;
        let mut tx = workload.pool.begin().await?;
        Workload::write(self.row).execute(&mut *tx).await?;
        tx.commit().await?;
        workload.finish_one();
        anyhow::Ok(())
    }
}

pub async fn run(workload: &Workload) -> Result<Figures> {
    let worker = WorkerOptions::default()
        .pg_pool(workload.pool.clone())
        .concurrency(AT_ONCE)
        .local_queue(LocalQueueConfig::default().with_size(PREFETCHED))
        .complete_job_batch_delay(Duration::from_millis(5))
        .add_extension(workload.clone())
        .define_job::<Update>()
        .init()
        .await?;
    let queue = worker.create_utils();
    let burst = async {
        super::start_up().await;
        let enqueue = async || {
            let started = Instant::now();
            let options = JobSpec::default();
            let jobs = Vec::from_iter(Workload::rows().map(|row| (Update { row }, &options)));
            queue.add_jobs(&jobs).await?;
            Ok(started)
        };
        workload.measure(0, enqueue).await
    };
    tokio::select! {
        figures = burst => figures,
        ended = worker.run() => anyhow::bail!("the worker has ended: {ended:?}"),
    }
}
