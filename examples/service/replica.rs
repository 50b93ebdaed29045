//! The service, as each replica runs it.

use std::{
    path::Path,
    time::{Duration, UNIX_EPOCH},
};

use fence_runtime::Fence;
use sqlx::{
    SqlitePool,
    sqlite::{SqliteConnectOptions, SqliteJournalMode},
};
use tokio::{
    signal::unix::{SignalKind, signal},
    time::sleep,
};
use tracing_subscriber::filter::LevelFilter;

use crate::job::{bill, invoices};

pub(crate) fn pool(file: &Path) -> SqlitePool {
    let options = SqliteConnectOptions::new().filename(file).create_if_missing(true);
    // Without this, REPLACE could delete a protected row.
    let options = options.pragma("recursive_triggers", "on");
    SqlitePool::connect_lazy_with(options.journal_mode(SqliteJournalMode::Wal))
}

/// The scheduler reloads this list, so tenants can come and go.
pub(crate) async fn tenants(pool: &SqlitePool) -> sqlx::Result<Vec<String>> {
    sqlx::query_scalar("SELECT name FROM tenants ORDER BY name").fetch_all(pool).await
}

/// Stands in for request handlers. Each order commits some time after its timestamp, so some
/// arrive when their period has already been billed.
async fn take_orders(pool: &SqlitePool) -> anyhow::Result<()> {
    let insert = "INSERT INTO orders (tenant, cents, booked_at) SELECT name, 350, $1 FROM tenants";
    loop {
        let booked_at = UNIX_EPOCH.elapsed()?.as_secs().cast_signed();
        sleep(Duration::from_millis(700)).await;
        sqlx::query(insert).bind(booked_at).execute(pool).await?;
    }
}

/// Takes orders and runs the billing jobs until SIGTERM.
pub(crate) async fn serve(name: &str, file: &Path) -> anyhow::Result<()> {
    // The scheduler reports failed jobs through `tracing`.
    tracing_subscriber::fmt().with_max_level(LevelFilter::WARN).with_writer(std::io::stderr).init();
    let mut terminate = signal(SignalKind::terminate())?;
    let pool = pool(file);
    let name = name.to_owned();
    let builder = Fence::builder(pool.clone()).holder(&name).protect(invoices());
    let fence = builder.history(Duration::from_secs(3600)).build().await?;

    let read_only = fence.read_only_pool()?;
    let jobs = fence.clone();
    tokio::spawn(async move {
        jobs.scheduler()
            .each(|| tenants(&read_only), |tenant| bill(tenant, &name))
            .concurrency(1)
            .poll_interval(Duration::from_millis(200))
            .run()
            .await;
    });

    tokio::select! {
        failed = take_orders(&pool) => failed?,
        _ = terminate.recv() => {}
    }
    // Running jobs get a grace period to finish, then all leases are released.
    fence.shutdown(Duration::from_secs(3)).await;
    Ok(())
}
