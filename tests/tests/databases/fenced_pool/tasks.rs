//! However its job ends, a run waits for the tasks that still have its pool.

use std::time::Instant;

use anyhow::anyhow;
use fence_runtime::{Isolation, TxOptions};
use fence_tests::{parked::row, stepper::Answer};
use futures_util::future::join_all;
use tokio::{sync::oneshot, task::JoinHandle, time::sleep};

use super::*;

conformance! { on postgres, mysql, mariadb:
    a_background_write_commits_however_the_job_ends,
    expired_waits_do_not_end_the_waiting,
    a_shutdown_that_ends_the_wait_interrupts_the_work,
    a_transaction_commits_after_the_job_has_closed_its_pool,
    a_loop_that_outlasts_the_wait_leaves_no_session,
}

mod logic {
    use super::*;

    conformance! { on postgres:
        the_wait_outlasts_max_runtime,
        a_job_that_closes_its_pool_does_not_wait_for_an_idle_task,
        a_job_without_tasks_succeeds_in_a_shutdown,
        a_wait_that_outlasts_the_ttl_is_not_reported_as_a_blocked_thread,
    }
}

pub(super) const TIMEOUT: Duration = Duration::from_secs(5);

/// Resolves when the run has closed the pool's idle session, as it does at the start of its wait.
pub(super) async fn run_waits<D: PoolDb>(pool: &PoolOf<D>) {
    while pool.size() > 0 {
        sleep(Duration::from_millis(1)).await;
    }
}

/// A helper whose task writes only after the job has ended or completed.
pub(super) fn audit<D: PoolDb>(pool: PoolOf<D>) -> JoinHandle<Answer> {
    tokio::spawn(async move {
        run_waits::<D>(&pool).await;
        through::<D>(&pool, WRITE).await
    })
}

pub(super) fn expired_waits(lease: &str) -> usize {
    warnings(lease).iter().filter(|line| line.contains("still has its fenced pool")).count()
}

#[derive(Clone, Copy, Debug)]
enum End {
    Ok,
    Error,
    Panic,
    GiveUp,
    Postpone,
    Complete,
    CompleteSerializable,
    ErrorAfterComplete,
    FailedComplete,
    Pause,
    Shutdown,
}

impl End {
    async fn reach<D: PoolDb>(
        self,
        ctx: &PoolCtx<'_, D>,
        fence: Fence<D::Db>,
    ) -> anyhow::Result<()> {
        match self {
            Self::Ok => {}
            Self::Error => anyhow::bail!("no network"),
            Self::Panic => panic!("as any code may"),
            Self::GiveUp => return Err(ctx.give_up(anyhow!("no such account"))),
            Self::Postpone => return Err(ctx.postpone(HOUR).into()),
            Self::Complete => ctx.complete(async |_| anyhow::Ok(())).await?,
            Self::CompleteSerializable => {
                let options = TxOptions::new().isolation(Isolation::Serializable);
                ctx.complete_with(options, async |_| anyhow::Ok(())).await?;
            }
            Self::ErrorAfterComplete => {
                ctx.complete(async |_| anyhow::Ok(())).await?;
                anyhow::bail!("the mail was not sent");
            }
            Self::FailedComplete => return ctx.complete(async |_| Err(anyhow!("no rate"))).await,
            Self::Pause => {
                fence.admin().pause(ctx.lease_name(), "why").await?;
                ctx.check().await?;
                ctx.stopping().await;
            }
            Self::Shutdown => {
                tokio::spawn(async move { fence.shutdown(HOUR).await });
                ctx.stopping().await;
            }
        }
        Ok(())
    }
}

async fn a_background_write_commits_however_the_job_ends<D: PoolDb>(db: D) {
    log::capture();
    let fence = service(&db).await;
    let observer = db.fence().await;
    real_time(&db, TIMEOUT).await;
    let mut lost = Vec::new();
    for (end, outcome) in [
        (End::Ok, "succeeded"),
        (End::Error, "failed"),
        (End::Panic, "panicked"),
        (End::GiveUp, "failed"),
        (End::Postpone, "postponed"),
        (End::Complete, "succeeded"),
        (End::CompleteSerializable, "succeeded"),
        (End::ErrorAfterComplete, "succeeded"),
        (End::FailedComplete, "failed"),
        (End::Pause, "dropped"),
        (End::Shutdown, "dropped"),
    ] {
        let lease = &log::lease(LEASE);
        let (spawned, task) = oneshot::channel();
        let in_job = Fence::clone(&fence);
        let import = fence.job(lease, move |ctx| {
            Box::pin(async move {
                _ = spawned.send(audit::<D>(ctx.fenced_pool().await?));
                end.reach(ctx, in_job).await
            })
        });
        let import = import.fenced_pool().ttl(HOUR).work(Work::once("import"));
        _ = tokio::spawn(fence.run(import)).await;
        if task.await.unwrap().await.unwrap().is_err() {
            lost.push(end);
        }
        fence.released().await;
        let status = row(&observer, lease).await;
        assert!(status.outcome.as_ref().unwrap().starts_with(outcome), "{end:?}: {status:?}");
        assert_eq!((status.remaining, expired_waits(lease)), (None, 0), "{end:?}");
    }
    assert!(lost.is_empty(), "{lost:?}");
    assert_eq!(db.int(READ).await, 11);
}

/// In the first round, the tasks of six tenants outlast their waits, as during an outage.
async fn expired_waits_do_not_end_the_waiting<D: PoolDb>(db: D) {
    log::capture();
    let fence = service(&db).await;
    real_time(&db, TIMEOUT).await;
    let tenants = [(); 6].map(|()| log::lease("tenant"));
    let stuck = tenants.iter().map(|lease| {
        let keeps_pool = fence.job(lease, |ctx| Box::pin(ctx.fenced_pool()));
        fence.run(keeps_pool.fenced_pool().ttl(HOUR))
    });
    assert!(join_all(stuck).await.iter().all(Result::is_ok));

    for _ in 0..3 {
        let runs = tenants.iter().map(|lease| {
            let import = fence.job(lease, |ctx| {
                Box::pin(async { Ok::<_, Error>(audit::<D>(ctx.fenced_pool().await?)) })
            });
            fence.run(import.fenced_pool().ttl(HOUR))
        });
        for task in join_all(runs).await {
            _ = task.unwrap().await.unwrap();
        }
    }
    assert_eq!(db.int(READ).await, 18);
    assert_eq!(tenants.map(|lease| expired_waits(&lease)), [1; 6]);
}

async fn a_shutdown_that_ends_the_wait_interrupts_the_work<D: PoolDb>(db: D) {
    log::capture();
    let lease = &log::lease(LEASE);
    let fence = service(&db).await;
    real_time(&db, TIMEOUT).await;
    let work = || Work::once("import").max_attempts(1);
    let (opened, pool) = oneshot::channel();
    let import = fence.job(lease, |ctx| {
        Box::pin(async {
            _ = opened.send(ctx.fenced_pool().await?);
            Ok::<_, Error>(())
        })
    });
    let run = tokio::spawn(fence.run(import.fenced_pool().ttl(HOUR).work(work())));
    let pool = pool.await.unwrap();
    run_waits::<D>(&pool).await;
    let unfinished = fence.shutdown(Duration::ZERO).await;

    let result = run.await.unwrap();
    assert!(matches!(result, Err(RunError::Stopped { .. })), "{result:?}");
    assert!(matches!(&unfinished[..], [job] if !job.is_running), "{unfinished:?}");
    assert_eq!(expired_waits(lease), 1);
    through::<D>(&pool, WRITE).await.unwrap_err();
    // The interruption has cost no attempt.
    let successor = job(lease, |ctx| Box::pin(async { Ok::<_, Error>(ctx.attempt()) }));
    assert_eq!(db.fence().await.run(successor.ttl(HOUR).work(work())).await.unwrap(), Some(1));
}

/// Once a pool has lost a connection, `close` of sqlx 0.9.1 does not wait for one that is in use.
async fn a_transaction_commits_after_the_job_has_closed_its_pool<D: PoolDb>(db: D) {
    let fence = service(&db).await;
    real_time(&db, TIMEOUT).await;
    for (written, completes) in [(1, false), (2, true)] {
        let (begun, tx) = oneshot::channel();
        let import = fence.job(LEASE, move |ctx| {
            Box::pin(async move {
                let pool = ctx.fenced_pool().await?;
                let lost = pool.acquire().await?;
                let mut tx = pool.begin().await?;
                lost.close().await?;
                D::send(&mut tx, WRITE).await?;
                _ = begun.send((tx, pool.clone()));
                pool.close().await;
                if completes {
                    ctx.complete(async |_| anyhow::Ok(())).await?;
                }
                anyhow::Ok(())
            })
        });
        let mut run = tokio::spawn(fence.run(import.fenced_pool().ttl(HOUR)));
        let (tx, _idle_clone) = tx.await.unwrap();
        // A stall can only make this pass.
        let ended = tokio::time::timeout(Duration::from_millis(500), &mut run).await;
        assert!(ended.is_err(), "the run has ended before the transaction");
        let committed = Instant::now();
        tx.commit().await.unwrap();
        run.await.unwrap().unwrap();
        assert!(committed.elapsed() < Duration::from_secs(4), "the run has waited for the clone");
        assert_eq!(db.int(READ).await, written);
    }
}

async fn a_loop_that_outlasts_the_wait_leaves_no_session<D: PoolDb>(db: D) {
    log::capture();
    let lease = &log::lease(LEASE);
    let fence = service(&db).await;
    real_time(&db, TIMEOUT).await;
    let relay = fence.job(lease, |ctx| {
        Box::pin(async {
            let pool = ctx.fenced_pool().await?;
            Ok::<_, Error>(tokio::spawn(async move {
                let mut session = 0;
                while let Ok(id) = through::<D>(&pool, D::PID).await {
                    session = id.int();
                    sleep(Duration::from_millis(100)).await;
                }
                (session, pool)
            }))
        })
    });
    let task = fence.run(relay.fenced_pool().ttl(HOUR)).await.unwrap();
    let (session, pool) = within("the loop fails", task).await.unwrap();
    assert!(matches!(pool.acquire().await, Err(sqlx::Error::PoolClosed)));
    eventually("the session is closed", async || !exists(&db, session).await).await;
    assert_eq!(expired_waits(lease), 1);
}

async fn the_wait_outlasts_max_runtime(db: PostgresDb) {
    const MAX_RUNTIME: Duration = Duration::from_secs(3);
    let fence = service(&db).await;
    real_time(&db, MAX_RUNTIME).await;
    let import = fence.job(LEASE, |ctx| {
        Box::pin(async {
            let pool = ctx.fenced_pool().await?;
            Ok::<_, Error>(tokio::spawn(async move {
                sleep(MAX_RUNTIME).await;
                through::<PostgresDb>(&pool, WRITE).await
            }))
        })
    });
    let import = import.fenced_pool().ttl(HOUR).max_runtime(MAX_RUNTIME).work(Work::once("import"));
    fence.run(import).await.unwrap().await.unwrap().unwrap();
    assert_eq!(db.int(READ).await, 1);
}

async fn a_job_that_closes_its_pool_does_not_wait_for_an_idle_task(db: PostgresDb) {
    log::capture();
    let lease = &log::lease(LEASE);
    let fence = service(&db).await;
    real_time(&db, Duration::from_secs(2)).await;
    let import = fence.job(lease, |ctx| {
        Box::pin(async {
            let pool = ctx.fenced_pool().await?;
            pool.close().await;
            Ok::<_, Error>(pool)
        })
    });
    fence.run(import.fenced_pool().ttl(HOUR)).await.unwrap();
    assert_eq!(warnings(lease), [""; 0]);
}

/// The grace period is over when the job returns, and its last connection is not back in the pool.
async fn a_job_without_tasks_succeeds_in_a_shutdown(db: PostgresDb) {
    use futures_util::FutureExt;

    let fence = service(&db).await;
    real_time(&db, Duration::from_secs(1)).await;
    let in_job = Fence::clone(&fence);
    let import = fence.job(LEASE, |ctx| {
        Box::pin(async move {
            through::<PostgresDb>(&ctx.fenced_pool().await?, WRITE).await?;
            _ = in_job.shutdown(Duration::ZERO).now_or_never();
            anyhow::Ok(())
        })
    });
    fence.run(import.fenced_pool().ttl(HOUR).work(Work::once("import"))).await.unwrap();
    assert_eq!(db.int("SELECT count(*) FROM fenced_job_done").await, 1);
}

async fn a_wait_that_outlasts_the_ttl_is_not_reported_as_a_blocked_thread(db: PostgresDb) {
    log::capture();
    let lease = &log::lease(LEASE);
    let fence = service(&db).await;
    real_time(&db, Duration::from_secs(3)).await;
    let keeper = fence.job(lease, |ctx| Box::pin(ctx.fenced_pool()));
    fence.run(keeper.fenced_pool().ttl(Duration::from_secs(3))).await.unwrap();
    assert_eq!(expired_waits(lease), 1);
    assert_eq!(log::count_messages(lease, tracing::Level::WARN, "the run has not been polled"), 0);
}
