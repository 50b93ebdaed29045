//! The service, as each replica runs it.

use std::{path::Path, time::Duration};

use fence_runtime::Fence;
use sqlx::{
    SqlitePool,
    sqlite::{SqliteConnectOptions, SqliteJournalMode},
};
use tokio::signal::unix::{SignalKind, signal};
use tracing_subscriber::filter::LevelFilter;

use crate::job::{Orders, bill, invoices};

pub(crate) fn pool(file: &Path) -> SqlitePool {
    let options = SqliteConnectOptions::new().filename(file).create_if_missing(true);
    // Without this, REPLACE could delete a protected row.
    let options = options.pragma("recursive_triggers", "on");
    SqlitePool::connect_lazy_with(options.journal_mode(SqliteJournalMode::Wal))
}

/// Runs the billing jobs until SIGTERM.
pub(crate) async fn serve(name: &str, file: &Path) -> anyhow::Result<()> {
    // The scheduler reports failed jobs through `tracing`.
    tracing_subscriber::fmt().with_max_level(LevelFilter::WARN).with_writer(std::io::stderr).init();
    let mut terminate = signal(SignalKind::terminate())?;
    let (pool, name) = (pool(file), name.to_owned());
    let builder = Fence::builder(pool).holder(&name).protect(invoices());
    let fence = builder.history(Duration::from_secs(3600)).build().await?;

    let orders = Orders { pool: fence.read_only_pool()? };
    let jobs = fence.clone();
    tokio::spawn(async move {
        jobs.scheduler()
            .each(|| orders.tenants(), |tenant| bill(&orders, tenant, &name))
            .concurrency(1)
            .poll_interval(Duration::from_millis(200))
            .run()
            .await;
    });

    // … serve requests …

    terminate.recv().await;
    // Running jobs get a grace period to finish, then all leases are released.
    fence.shutdown(Duration::from_secs(3)).await;
    Ok(())
}
