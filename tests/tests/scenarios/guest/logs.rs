//! What the service's log and its test output show.

use std::{future::pending, sync::Arc};

use fence_runtime::testing::explore;
use fence_tests::servers::sqlite;
use tracing::instrument::WithSubscriber;
use tracing_subscriber::fmt::format::FmtSpan;

use super::*;

/// Like tracing-bunyan-formatter, this logs the start and the end of a span at the span's level.
#[tokio::test]
async fn a_healthy_run_logs_nothing_above_info() {
    // With a single subscriber, tracing would let another thread turn a callsite off for good.
    fence_tests::log::capture();
    let file = tempfile::NamedTempFile::new().unwrap();
    let writer = Arc::new(file.reopen().unwrap());
    let subscriber = tracing_subscriber::fmt().with_span_events(FmtSpan::NEW).with_writer(writer);
    let db = sqlite().await;
    db.fence().await.run(token_of("job")).with_subscriber(subscriber.finish()).await.unwrap();
    let log = std::fs::read_to_string(file).unwrap();
    assert!(log.contains("INFO run{") && !log.contains("ERROR"), "{log}");
}

#[tokio::test]
async fn explore_reports_a_job_that_does_not_return() {
    let db = sqlite().await;
    let endless = || -> TestJob<SqliteDb> {
        job("relay", |_| {
            // From here on the runtime skips to its next timer, so the timeout takes no minute.
            tokio::time::pause();
            Box::pin(pending())
        })
    };
    let explored = explore(&db.fence().await, async || Ok(()), endless, async || Ok(())).await;
    let failure = explored.unwrap_err().to_string();
    assert!(failure.contains("the job did not return") && !failure.contains("mutex"), "{failure}");
}

#[cfg(feature = "servers")]
#[tokio::test]
async fn the_error_of_a_server_that_requires_tls_names_the_feature() {
    let cluster = fence_tests::servers::Cluster::start_primary().await;
    let only_tls = "COPY (SELECT 'hostssl all all all password') TO PROGRAM 'cat >pg_hba.conf'";
    cluster.primary.sql(&format!("{only_tls}; SELECT pg_reload_conf()")).await;
    eventually("the error names the fix", || async {
        let built = Fence::builder(cluster.primary.pool("a")).build().await;
        built.is_err_and(|it| it.to_string().contains("enable `tls-rustls` on sqlx 0.9"))
    })
    .await;
}
