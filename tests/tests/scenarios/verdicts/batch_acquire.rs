//! A scheduler acquires leases in a batch, and gets no response. SQLite loses no responses.

use fence_tests::{
    proxy::{Proxy, Route},
    servers::ConnectOptionsOf,
    witness::real_time,
};
use sqlx::pool::PoolOptions;
use tokio::task::AbortHandle;

use super::*;

conformance! { on postgres, mysql, mariadb:
    a_batch_that_times_out_is_released,
    a_dropped_batch_without_a_response_is_released,
}

/// Starts a scheduler, and returns when the database has committed its acquire.
async fn acquire_without_response<D: TestDb>(
    db: &D,
    proxy: &Proxy,
    fence: &Fence<D::Db>,
) -> AbortHandle {
    let yearly = || -> Payout<D> {
        let work = Work::every(HOUR * 24 * 365, Duration::ZERO).max_attempts(1);
        job("report", |_| Box::pin(async { Ok(()) })).ttl(HOUR).work(work)
    };
    proxy.mute_at("fence_start");
    let scheduler = fence.scheduler().poll_interval(Duration::from_millis(100));
    let scheduler = tokio::spawn(scheduler.job(yearly).run());
    let runs = "SELECT count(*) FROM fenced_job_history";
    eventually("the lease is acquired", async || db.int(runs).await > 0).await;
    scheduler.abort_handle()
}

async fn await_outcome<D: TestDb>(db: &D, outcome: &str) {
    let runs = format!("SELECT count(*) FROM fenced_job_history WHERE outcome = '{outcome}'");
    eventually(&format!("a run has the outcome {outcome}"), async || db.int(&runs).await > 0).await;
}

async fn a_batch_that_times_out_is_released<D: TestDb>(db: D)
where
    ConnectOptionsOf<D::Db>: Route,
{
    let timeout = Duration::from_secs(5);
    real_time(&db, timeout).await;
    let (proxy, options) = Proxy::before(&db, "a").await;
    // Each query gets a new connection. On a reused one, a timeout counts as a disconnect.
    let pool = PoolOptions::new().max_lifetime(Duration::from_micros(1));
    let builder = db.builder(pool.connect_lazy_with(options)).keeper_options(db.options("keeper"));
    let fence = builder.history(HOUR).response_timeout(timeout).build().await.unwrap();
    acquire_without_response(&db, &proxy, &fence).await;
    await_outcome(&db, "dropped").await;
    await_outcome(&db, "succeeded").await;
}

async fn a_dropped_batch_without_a_response_is_released<D: TestDb>(db: D)
where
    ConnectOptionsOf<D::Db>: Route,
{
    let (proxy, builder) = Proxy::before_pool(&db, 4).await;
    let fence = builder.history(HOUR).build().await.unwrap();
    let scheduler = acquire_without_response(&db, &proxy, &fence).await;
    scheduler.abort();
    eventually("the scheduler is dropped", async || scheduler.is_finished()).await;
    proxy.cut().await;
    await_outcome(&db, "dropped").await;
}
