//! What every contender does: each job commits one UPDATE of a row of its own.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use sqlx::{
    PgPool, Postgres,
    postgres::{PgArguments, PgPoolOptions},
    query::Query,
};
use tokio::{sync::Semaphore, time::timeout};

use crate::figures::{CpuTime, Figures};

pub const JOBS: u32 = 3000;
/// How many jobs write at a time.
pub const AT_ONCE: usize = 8;
/// As many as fence has for its running jobs and its lease queries.
const CONNECTIONS: u32 = AT_ONCE as u32 + 4;
const BURST_TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Clone, Debug)]
pub struct Workload {
    pub pool: PgPool,
    /// The pool connects through the proxy.
    pub is_delayed: bool,
    /// It gets a permit for each job that has committed.
    finished: Arc<Semaphore>,
}

impl Workload {
    pub async fn new(url: &str, is_delayed: bool) -> Result<Self> {
        // By default, the pool would ping a connection before it lends it.
        let options = PgPoolOptions::new().max_connections(CONNECTIONS).test_before_acquire(false);
        let pool = options.connect(url).await?;
        let create = "CREATE TABLE runs (id bigint PRIMARY KEY, counter bigint NOT NULL)";
        sqlx::query(create).execute(&pool).await?;
        let insert = sqlx::query("INSERT INTO runs SELECT id, 0 FROM generate_series(1, $1) id");
        insert.bind(i64::from(JOBS)).execute(&pool).await?;
        Ok(Self { pool, is_delayed, finished: Arc::new(Semaphore::new(0)) })
    }

    pub fn rows() -> impl Iterator<Item = i64> {
        1..=i64::from(JOBS)
    }

    pub fn write(row: i64) -> Query<'static, Postgres, PgArguments> {
        sqlx::query("UPDATE runs SET counter = counter + 1 WHERE id = $1").bind(row)
    }

    pub fn finish_one(&self) {
        self.finished.add_permits(1);
    }

    /// Measures from the time that `start` returns until the last job has committed. Fails unless
    /// each job has committed exactly once, after `earlier_bursts`.
    pub async fn measure(
        &self,
        earlier_bursts: i64,
        start: impl AsyncFnOnce() -> Result<Instant>,
    ) -> Result<Figures> {
        let before = CpuTime::read(&self.pool).await?;
        let started = start().await?;
        let all = timeout(BURST_TIMEOUT, self.finished.acquire_many(JOBS)).await;
        all.context("some jobs have not finished")??.forget();
        let elapsed = started.elapsed();
        let after = CpuTime::read(&self.pool).await?;

        let count = sqlx::query_scalar("SELECT count(*) FROM runs WHERE counter <> $1 + 1");
        let wrong: i64 = count.bind(earlier_bursts).fetch_one(&self.pool).await?;
        ensure!(wrong == 0, "{wrong} jobs have not committed exactly once");
        let jobs = f64::from(JOBS);
        Ok(Figures {
            name: String::new(),
            jobs_per_second: jobs / elapsed.as_secs_f64(),
            client_ms: after.client_ms_since(&before) / jobs,
            server_ms: after.server_ms_since(&before) / jobs,
        })
    }
}
