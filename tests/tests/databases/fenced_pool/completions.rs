//! After `ctx.complete`, a run keeps its lease while the job or one of its tasks has the pool.

use fence_tests::{
    jobs::{free_soon, token_of},
    parked::{renewals, row},
};
use tokio::{sync::oneshot, task::JoinHandle};

use super::{
    tasks::{TIMEOUT, audit, expired_waits},
    *,
};

conformance! { on postgres, mysql, mariadb:
    the_lease_is_held_until_the_pool_is_dropped,
    a_kept_pool_holds_the_lease_only_until_the_timeout,
    a_shutdown_that_ends_the_wait_warns,
    a_takeover_ends_the_sessions_but_not_the_job,
    a_background_write_commits_after_a_lost_response,
    a_newer_generation_does_not_call_completed_work_unfinished,
}

mod logic {
    use super::*;

    conformance! { on postgres:
        a_dropped_run_still_releases_its_lease,
        the_lease_expires_if_the_job_blocks_its_thread,
    }
}

/// A run whose job has completed its work, and continues until `end` is dropped.
struct Completed {
    end: oneshot::Sender<()>,
    run: JoinHandle<Result<(), RunError<Error>>>,
}

impl Completed {
    /// Also returns the only clone of the run's pool.
    async fn start<D: PoolDb>(fence: &Service<D>, lease: &str) -> (Self, PoolOf<D>) {
        let (completed, pool) = oneshot::channel();
        let (end, ended) = oneshot::channel();
        let import = fence.job(lease, |ctx| {
            Box::pin(async {
                let pool = ctx.fenced_pool().await?;
                ctx.complete(async |_| Ok::<_, Error>(())).await?;
                assert_eq!(ctx.fenced_pool().await.unwrap_err().kind(), ErrorKind::Completed);
                assert_eq!(ctx.attach_sql().unwrap_err().kind(), ErrorKind::Completed);
                assert_eq!(ctx.check().await.unwrap_err().kind(), ErrorKind::Completed);
                assert_eq!(ctx.progress("late").await.unwrap_err().kind(), ErrorKind::Completed);
                _ = completed.send(pool);
                _ = ended.await;
                Ok(())
            })
        });
        let work = Work::once("import").max_attempts(3);
        let run = tokio::spawn(fence.run(import.fenced_pool().ttl(HOUR).renew(OFTEN).work(work)));
        (Self { end, run }, pool.await.unwrap())
    }

    async fn succeeds(self) {
        drop(self.end);
        within("the run ends", self.run).await.unwrap().unwrap();
    }
}

async fn is_done<D: PoolDb>(db: &D) -> bool {
    db.int("SELECT count(*) FROM fenced_job_done").await == 1
}

async fn the_lease_is_held_until_the_pool_is_dropped<D: PoolDb>(db: D) {
    log::capture();
    let lease = &log::lease(LEASE);
    let fence = service(&db).await;
    let other = db.fence_as("b").await;
    real_time(&db, TIMEOUT).await;
    let (a, pool) = Completed::start(&fence, lease).await;
    assert!(is_done(&db).await);
    assert!(other.run(token_of(lease)).await.unwrap_err().is_contended());
    assert!(other.run(token_of(lease).work(Work::once("import"))).await.unwrap_err().is_done());
    renewals(&other, lease, 3).await;
    through::<D>(&pool, WRITE).await.unwrap();

    drop(pool);
    assert_eq!(free_soon(&other, lease).await, 2);
    a.succeeds().await;
    assert_eq!(db.int("SELECT count(*) FROM fenced_job_work WHERE work_key = 'import'").await, 0);
    assert_eq!(warnings(lease), [""; 0]);
}

async fn a_kept_pool_holds_the_lease_only_until_the_timeout<D: PoolDb>(db: D) {
    log::capture();
    let lease = &log::lease(LEASE);
    let fence = service(&db).await;
    let (a, pool) = Completed::start(&fence, lease).await;
    let is_released = async || row(&fence, lease).await.remaining.is_none();
    eventually("the lease is released", is_released).await;
    assert!(matches!(pool.acquire().await, Err(sqlx::Error::PoolClosed)));
    a.succeeds().await;
    assert_eq!(expired_waits(lease), 1);
}

async fn a_shutdown_that_ends_the_wait_warns<D: PoolDb>(db: D) {
    log::capture();
    let lease = &log::lease(LEASE);
    let fence = service(&db).await;
    let (Completed { end, run }, _pool) = Completed::start(&fence, lease).await;
    drop(end);
    fence.shutdown(Duration::from_millis(100)).await;
    // After a stall, the shutdown may have dropped the job.
    assert!(matches!(run.await.unwrap(), Ok(()) | Err(RunError::Stopped { .. })));
    let status = row(&db.fence().await, lease).await;
    assert_eq!((status.remaining, status.outcome.as_deref()), (None, Some("succeeded")));
    assert!(is_done(&db).await);
    assert_eq!(expired_waits(lease), 1);
}

/// No retry would repeat the code after `ctx.complete`, so fence must not drop it.
async fn a_takeover_ends_the_sessions_but_not_the_job<D: PoolDb>(db: D) {
    log::capture();
    let lease = &log::lease(LEASE);
    let fence = service(&db).await;
    real_time(&db, TIMEOUT).await;
    let (a, pool) = Completed::start(&fence, lease).await;
    let mut stale = pool.acquire().await.unwrap();

    let successor = db.fence_as("b").await;
    // `db.expire` would look like a release, which no drain follows.
    db.sql("UPDATE fenced_job_leases SET leased_until = acquired_at").await;
    let b = fence_tests::parked::Parked::for_good(&successor, lease).await;
    D::send(&mut stale, WRITE).await.unwrap_err();
    drop((stale, pool));
    a.succeeds().await;
    renewals(&successor, lease, 1).await;
    b.end().await;
    assert_eq!(log::count_losses(lease), 0);
    assert!(is_done(&db).await);
}

async fn a_background_write_commits_after_a_lost_response<D: PoolDb>(db: D)
where
    ConnectOptionsOf<D::Db>: Route,
{
    create_table(&db).await;
    let (proxy, options) = Proxy::before(&db, "a").await;
    let builder = |pool| db.builder(pool).response_timeout(TIMEOUT);
    let fence = Service::<D>::new(PoolOptions::new(), options, builder).await;
    real_time(&db, TIMEOUT).await;
    let proxy = std::sync::Arc::new(proxy);
    let network = proxy.clone();
    let (spawned, task) = oneshot::channel();
    let import = fence.job(LEASE, |ctx| {
        Box::pin(async move {
            _ = spawned.send(audit::<D>(ctx.fenced_pool().await?));
            ctx.complete(async |_| {
                network.mute_at(D::COMMIT);
                Ok::<_, Error>(())
            })
            .await
        })
    });
    let result = fence.run(import.fenced_pool().ttl(HOUR).work(Work::once("import"))).await;
    assert!(matches!(result, Err(RunError::Unknown { .. })), "{result:?}");
    task.await.unwrap().await.unwrap().unwrap();
    assert!(is_done(&db).await);
    let status = row(&fence, LEASE).await;
    assert_eq!((status.remaining, status.outcome.as_deref()), (None, Some("succeeded")));
}

async fn a_dropped_run_still_releases_its_lease(db: PostgresDb) {
    let fence = service(&db).await;
    real_time(&db, TIMEOUT).await;
    let (a, pool) = Completed::start(&fence, LEASE).await;
    a.run.abort();
    a.run.await.unwrap_err();
    through::<PostgresDb>(&pool, WRITE).await.unwrap();
    drop(pool);
    fence.released().await;
    let status = row(&fence, LEASE).await;
    assert_eq!((status.remaining, status.outcome.as_deref()), (None, Some("succeeded")));
}

/// The release needs the job's runtime, which has only the blocked thread.
async fn the_lease_expires_if_the_job_blocks_its_thread(db: PostgresDb) {
    let fence = service(&db).await;
    real_time(&db, TIMEOUT).await;
    let (completed, has_completed) = oneshot::channel();
    let (unblock, blocked) = std::sync::mpsc::channel::<()>();
    let import = fence.job(LEASE, |ctx| {
        Box::pin(async move {
            ctx.fenced_pool().await?;
            ctx.complete(async |_| Ok::<_, Error>(())).await?;
            _ = completed.send(());
            _ = blocked.recv();
            Ok::<_, Error>(())
        })
    });
    let run = fence.run(import.fenced_pool().ttl(TIMEOUT).work(Work::once("import")));
    let runtime = || tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let run = tokio::task::spawn_blocking(move || runtime().block_on(run));
    has_completed.await.unwrap();
    assert_eq!(free_soon(&db.fence_as("b").await, LEASE).await, 2);
    drop(unblock);
    run.await.unwrap().unwrap();
    assert!(is_done(&db).await);
}

async fn a_newer_generation_does_not_call_completed_work_unfinished<D: PoolDb>(db: D) {
    let fence = service(&db).await;
    fence_tests::log::capture();
    let (completed, pool) = oneshot::channel();
    let first = fence.job(LEASE, |ctx| {
        Box::pin(async {
            let pool = ctx.fenced_pool().await?;
            ctx.complete(async |_| Ok::<_, Error>(())).await?;
            _ = completed.send(pool);
            Ok::<_, Error>(())
        })
    });
    let first = first.fenced_pool().ttl(HOUR).generation(1).work(Work::once("plan:1"));
    let first = tokio::spawn(fence.run(first));
    let pool = pool.await.unwrap();
    let second = fence.job(LEASE, |_| Box::pin(async { Ok::<_, Error>(()) }));
    fence.run(second.ttl(HOUR).generation(2).work(Work::once("plan:2"))).await.unwrap();
    drop(pool);
    within("the first run ends", first).await.unwrap().unwrap();

    let warnings = fence_tests::log::here();
    assert!(warnings.iter().all(|it| !it.message.contains("unfinished work")), "{warnings:?}");
    assert_eq!(db.int("SELECT COUNT(*) FROM fenced_job_work WHERE state = 'dropped'").await, 0);
}
