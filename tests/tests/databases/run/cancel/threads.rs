//! Blocking code, which cannot be dropped: on a thread of its own, or on the job's thread.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
        mpsc,
    },
    time::Duration,
};

use fence_runtime::{Error, ErrorKind, LeaseName, Revocation};
use fence_tests::{
    alone::{assert_idle, pool_of_one},
    app::{COMPLETE, eventually, status},
    conformance,
    jobs::{free_soon, job, token_of},
    log,
    parked::OFTEN,
    servers::TestDb,
    stepper::within,
    witness::real_time,
};
use sqlx::AssertSqlSafe;
use tracing::Level;

use super::{HOUR, LEASE};

/// The keeper reports a job that was not polled for longer than this.
const TTL: Duration = Duration::from_secs(4);

conformance! { on postgres, sqlite, mysql, mariadb:
    a_blocking_thread_outlives_its_job_and_holds_nothing,
    blocking_code_in_the_job_is_reported_and_its_later_writes_are_refused,
}

/// `spawn_blocking` cannot be cancelled, but nothing of the context can be moved into its thread.
/// So the lease is free while the thread goes on.
async fn a_blocking_thread_outlives_its_job_and_holds_nothing<D: TestDb>(db: D) {
    let (fence, pool) = pool_of_one(&db).await;
    let (let_go, blocked) = mpsc::channel::<()>();
    let ended = Arc::new(AtomicBool::new(false));
    let (begun, running) = tokio::sync::oneshot::channel();
    let at_end = ended.clone();
    let run = fence.run(
        job(LEASE, move |_| {
            Box::pin(async move {
                tokio::task::spawn_blocking(move || {
                    _ = begun.send(());
                    _ = blocked.recv();
                    at_end.store(true, SeqCst);
                })
                .await
            })
        })
        .ttl(HOUR),
    );
    tokio::select! {
        _ = run => panic!("it has ended"),
        begun = running => begun.unwrap(),
    }
    assert_eq!(free_soon(&fence, LEASE).await, 2);
    assert!(!ended.load(SeqCst), "the thread is still there");
    assert_idle(&db, &pool, "its job was dropped").await;
    let_go.send(()).unwrap();
    eventually("the thread ends", async || ended.load(SeqCst)).await;
}

/// A job that blocks its own thread cannot be dropped. Its lease can be revoked all the same, and
/// then its writes are refused.
async fn blocking_code_in_the_job_is_reported_and_its_later_writes_are_refused<D: TestDb>(db: D) {
    real_time(&db, TTL).await;
    log::capture();
    let (fence, pool) = pool_of_one(&db).await;
    let operator = db.fence_as("operator").await;
    let lease = log::lease("blocking");
    let name = LeaseName::new(lease.clone()).unwrap();
    let (let_go, blocked) = mpsc::channel::<()>();
    let (begun, running) = tokio::sync::oneshot::channel();
    let run = fence.run(
        job(&*lease, move |ctx| {
            Box::pin(async move {
                let refused = tokio::task::block_in_place(|| {
                    _ = begun.send(());
                    _ = blocked.recv();
                    // This is how blocking code writes to the database.
                    tokio::runtime::Handle::current().block_on(async {
                        let complete = COMPLETE.replace("$1", &ctx.fence_token().to_string());
                        ctx.execute(sqlx::query(AssertSqlSafe(complete))).await.map(drop)
                    })
                });
                assert_eq!(refused.unwrap_err().kind(), ErrorKind::Lost);
                Ok::<_, Error>(())
            })
        })
        .ttl(TTL)
        .renew(OFTEN),
    );
    let run = tokio::spawn(run);
    within("the job runs", running).await.unwrap();
    let warned = || {
        log::of_keeper(&lease)
            .iter()
            .any(|line| line.level == Level::WARN && line.message.contains("not been polled"))
    };
    eventually("it is reported, or lost", async || warned() || log::count_losses(&lease) > 0).await;
    assert!(warned(), "{:?}", log::of_keeper(&lease));
    // The lease is still renewed: a job that blocks its thread has not crashed.
    assert!(operator.run(token_of(&*lease)).await.unwrap_err().is_contended());
    let revoked = operator.admin().revoke(&name, Duration::from_secs(5), "why").await.unwrap();
    assert_eq!(revoked, Revocation::Complete { fence_token: 2 });
    let_go.send(()).unwrap();
    assert!(within("the run ends", run).await.unwrap().unwrap_err().is_lost());
    assert_eq!(status(&db).await, "new");
    assert_idle(&db, &pool, "its job was blocked").await;
}
