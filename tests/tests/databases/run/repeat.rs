//! `fence.repeat`: the loop of a service that runs a job again and again.

use std::time::Duration;

use fence_runtime::LeaseName;
use fence_tests::{
    conformance,
    jobs::{Unspeakable, job, token_of},
    log,
    parked::HOUR,
    servers::TestDb,
    stepper::within,
};
use tracing::Level;

conformance! { on postgres, sqlite, mysql, mariadb:
    nothing_but_a_shutdown_ends_it,
    a_pause_is_told_once,
    a_shutdown_ends_its_pause,
}

async fn nothing_but_a_shutdown_ends_it<D: TestDb>(db: D) {
    log::capture();
    let (lease, fence) = (log::lease("repeated"), db.fence().await);
    let (mut runs, stopping) = (0, fence.clone());
    let jobs = fence.repeat(Duration::from_millis(1), || {
        runs += 1;
        let (run, stopping) = (runs, stopping.clone());
        job(lease.clone(), move |ctx| {
            Box::pin(async move {
                match run {
                    1 => Ok(()),
                    2 => Err(anyhow::anyhow!("the cause").context("failed")),
                    3 => panic!("as a job may"),
                    4 => Err(anyhow::Error::msg(Unspeakable)),
                    _ => {
                        tokio::spawn(async move { stopping.shutdown(HOUR).await });
                        ctx.stopping().await;
                        Err(anyhow::anyhow!("half-way"))
                    }
                }
            })
        })
    });
    within("it ends", jobs).await;
    let lines = log::about(&lease);
    let outcomes = lines.iter().filter(|line| line.message.starts_with("the job"));
    let outcomes = Vec::from_iter(outcomes.map(|it| (it.level, &*it.message, it.field("error"))));
    let succeeded = (Level::INFO, "the job has succeeded", None);
    let failed = (Level::WARN, "the job has failed", Some("failed: the cause"));
    let panicked = (Level::WARN, "the job has panicked", Some("as a job may"));
    let unspeakable =
        (Level::WARN, "the job has failed", Some("its error panics when it is formatted"));
    let stopped = (Level::WARN, "the job has failed while the service stops", Some("half-way"));
    assert_eq!(outcomes, [succeeded, failed, panicked, unspeakable, stopped]);
}

/// A pause that was forgotten should not go unnoticed, nor fill the log.
async fn a_pause_is_told_once<D: TestDb>(db: D) {
    log::capture();
    let (lease, fence) = (log::lease("paused"), db.fence().await);
    fence
        .admin()
        .pause_unknown_lease(&LeaseName::new(lease.clone()).unwrap(), "bank closed")
        .await
        .unwrap();
    let (mut runs, stopping) = (0, fence.clone());
    let jobs = fence.repeat(Duration::from_millis(1), || {
        runs += 1;
        if runs == 3 {
            let stopping = stopping.clone();
            tokio::spawn(async move { stopping.shutdown(HOUR).await });
        }
        token_of(lease.as_str())
    });
    within("it ends", jobs).await;
    let told = log::about(&lease).into_iter();
    let told = told.filter(|line| {
        line.message.starts_with("lease paused") || line.message.ends_with("bank closed")
    });
    let levels: Vec<_> = told.map(|line| line.level).collect();
    // The first line is the action's.
    assert_eq!(levels[..3], [Level::INFO, Level::INFO, Level::DEBUG]);
}

async fn a_shutdown_ends_its_pause<D: TestDb>(db: D) {
    let fence = db.fence().await;
    let (ran, mut runs) = tokio::sync::mpsc::unbounded_channel();
    let jobs = fence.repeat(HOUR, move || {
        ran.send(()).unwrap();
        token_of("admin:reconciliation")
    });
    let jobs = tokio::spawn(jobs);
    runs.recv().await.unwrap();
    within("both end", async { tokio::join!(fence.shutdown(HOUR), jobs).1 }).await.unwrap();
}
