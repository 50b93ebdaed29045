//! `riverqueue`. It fetches many jobs at a time, and those share the permits to run. The time
//! includes the enqueue, which is one transaction with an INSERT for each job.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::Result;
use riverqueue::{
    Client, FETCH_COOLDOWN_MIN, InsertOpts, Job, JobArgs, QueueConfig, UniqueOpts, WorkContext,
    WorkOutcome, Workers, database::begin_postgres, migrate::PostgresMigrator,
};
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;

use super::PREFETCHED;
use crate::{
    figures::Figures,
    workload::{AT_ONCE, Workload},
};

#[derive(Clone, Debug, Deserialize, JobArgs, Serialize)]
#[river(kind = "update")]
struct Update {
    row: i64,
}

/// With `is_unique`, a job also completes in its own transaction.
pub async fn run(workload: &Workload, is_unique: bool) -> Result<Figures> {
    PostgresMigrator::new(workload.pool.clone()).migrate_up().await?;
    let (shared, permits) = (workload.clone(), Arc::new(Semaphore::new(AT_ONCE)));
    let mut workers = Workers::new();
    workers.add_fn(move |context: WorkContext, job: Job<Update>| {
        let (workload, permits) = (shared.clone(), permits.clone());
        async move {
            let _permit = permits.acquire().await?;
            let mut tx = begin_postgres(&workload.pool).await?;
            Workload::write(job.args.row).execute(&mut *tx).await?;
            if is_unique {
                context.job_complete_tx(&mut tx).await?;
            }
            tx.commit().await?;
            workload.finish_one();
            anyhow::Ok(WorkOutcome::Complete)
        }
    })?;
    let client = Client::builder(workload.pool.clone())
        .workers(workers)
        .queue("default", QueueConfig::new(PREFETCHED))
        .fetch_cooldown(FETCH_COOLDOWN_MIN)
        .build()?;
    let _running = client.start()?;
    super::start_up().await;

    let mut options = InsertOpts::default();
    if is_unique {
        let unique = UniqueOpts::new().with_by_args(true).with_by_period(Duration::from_hours(24));
        options = options.with_unique(unique);
    }
    let enqueue = async || {
        let started = Instant::now();
        let jobs = Workload::rows().map(|row| (Update { row }, options.clone()));
        client.insert_many::<Update, _>(jobs).await?;
        Ok(started)
    };
    workload.measure(0, enqueue).await
}
