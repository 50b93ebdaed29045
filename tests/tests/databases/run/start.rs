//! `fence.start`: a run that outlives its caller.

use std::{future::pending, time::Duration};

use fence_runtime::{Error, RunError};
use fence_tests::{
    app::{RUNS, complete, eventually, status},
    conformance,
    cut::cut,
    jobs::{Job, job, token_of},
    log,
    servers::TestDb,
    stepper::Gate,
};
use tracing::Level;

conformance! { on postgres, sqlite, mysql, mariadb:
    a_run_outlives_its_handle,
    a_run_outlives_a_dropped_start,
    a_run_obeys_shutdown,
    a_failure_is_logged_and_returned,
    only_a_dropped_run_logs_a_warning,
}

fn gated<D: TestDb>(lease: &str, gate: &Gate) -> Job<'static, D::Db, u64, Error> {
    let gate = gate.clone();
    job(lease, move |ctx| {
        Box::pin(async move {
            gate.stop().await;
            let write = sqlx::query(complete::<D>()).bind(ctx.fence_token());
            Ok(ctx.execute(write).await?.rows())
        })
    })
}

fn logged(lease: &str, level: Level, part: &str) -> Vec<String> {
    let lines = log::about(lease).into_iter().filter(|line| line.level == level);
    let texts = lines.map(|it| format!("{} {}", it.message, it.field("error").unwrap_or("")));
    texts.filter(|text| text.contains(part)).collect()
}

async fn a_run_outlives_its_handle<D: TestDb>(db: D) {
    db.sql(RUNS).await;
    let (fence, gate) = (db.fence().await, Gate::new("started"));
    let handle = fence.start(gated::<D>("job", &gate)).await.unwrap();
    assert_eq!((handle.lease_name().as_str(), handle.fence_token().get()), ("job", 1));
    assert!(!handle.is_finished());
    drop(handle);
    assert!(fence.start(token_of("job")).await.unwrap_err().is_contended());
    assert!(matches!(fence.start(token_of("")).await, Err(RunError::Fence(_))));
    gate.open();
    fence.released().await;
    assert_eq!(status(&db).await, "done");
    assert_eq!(fence.start(token_of("job")).await.unwrap().await.unwrap(), 2);
}

async fn a_run_outlives_a_dropped_start<D: TestDb>(db: D) {
    db.sql(RUNS).await;
    let (fence, gate) = (db.fence().await, Gate::new("started"));
    drop(cut(1, fence.start(gated::<D>("job", &gate))).await);
    gate.open();
    eventually("the job writes", async || status(&db).await == "done").await;
}

async fn a_run_obeys_shutdown<D: TestDb>(db: D) {
    let fence = db.fence().await;
    let endless = job("job", |_| Box::pin(pending::<Result<(), Error>>()));
    let handle = fence.start(endless).await.unwrap();
    assert_eq!(fence.shutdown(Duration::ZERO).await.len(), 1);
    assert!(matches!(handle.await, Err(RunError::Stopped { .. })));
    assert!(matches!(fence.start(token_of("job")).await, Err(RunError::ShuttingDown(_))));
}

async fn a_failure_is_logged_and_returned<D: TestDb>(db: D) {
    log::capture();
    let (fence, lease) = (db.fence().await, log::lease("fails"));
    let fails = job(&lease, |_| Box::pin(async { Err::<(), _>("no bank\x1b".repeat(10_000)) }));
    assert!(matches!(fence.start(fails).await.unwrap().await, Err(RunError::Job(_))));
    let lines = logged(&lease, Level::ERROR, "no bank");
    assert!(matches!(&*lines, [line] if line.len() < 5000 && !line.contains('\x1b')));

    let panics = job::<_, (), Error>(&lease, |_| Box::pin(async { panic!("a bug") }));
    assert!(tokio::spawn(fence.start(panics).await.unwrap()).await.unwrap_err().is_panic());
    assert_eq!(logged(&lease, Level::ERROR, "a bug").len(), 1);
}

async fn only_a_dropped_run_logs_a_warning<D: TestDb>(db: D) {
    log::capture();
    let (fence, gate, lease) = (db.fence().await, Gate::new("started"), log::lease("dropped"));
    fence.run(token_of(&lease)).await.unwrap();
    tokio::select! {
        ended = fence.run(gated::<D>(&lease, &gate)) => panic!("{ended:?}"),
        () = gate.reached() => {}
    }
    let lines = logged(&lease, Level::WARN, "the run was dropped");
    assert!(matches!(&*lines, [line] if line.contains("`Fence::shutdown`")), "{lines:?}");
}
