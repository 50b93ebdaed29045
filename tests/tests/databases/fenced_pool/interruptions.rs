//! A run that does not succeed still ends, and so do the statements of its pool.

use std::sync::Arc;

use sqlx::postgres::PgListener;
use tokio::{runtime::Handle, sync::oneshot, task::block_in_place};

use super::*;

conformance! { on postgres, mysql, mariadb:
    a_loop_that_ignores_errors_is_dropped,
    a_job_that_blocks_its_thread_gets_an_error,
    max_runtime_ends_a_statement,
    a_shutdown_ends_a_statement,
    a_failure_ends_a_statement,
    a_failed_run_spares_the_sessions_of_its_successor,
    a_failed_run_logs_that_it_could_not_drain,
    an_error_after_a_completion_ends_no_session,
}

mod postgres_only {
    use super::*;

    conformance! { on postgres: a_listener_that_ignores_errors_is_dropped_after_a_partition }
}

/// It must cover several logins, because the first use of a sqlx 0.8 pool probes it for a pooler.
const MAX_RUNTIME: Duration = Duration::from_secs(4);
/// A loop that never yields would block its thread for ever, so it gives up after so many errors.
const MOST_ERRORS: usize = 10_000;

/// The job holds the pool's only connection, so each acquire waits until the pool closes.
async fn a_loop_that_ignores_errors_is_dropped<D: PoolDb>(db: D) {
    let fence = Service::with_pool(&db, PoolOptions::new().max_connections(1)).await;
    real_time(&db, MAX_RUNTIME).await;
    let relay = fence.job(LEASE, |ctx| {
        Box::pin(async {
            let pool = ctx.fenced_pool().await?;
            let _held = pool.acquire().await?;
            for _ in 0..MOST_ERRORS {
                _ = pool.acquire().await;
            }
            Err::<(), _>(anyhow::anyhow!("the loop has not yielded"))
        })
    });
    let error = fence.run(relay.fenced_pool().ttl(HOUR).max_runtime(MAX_RUNTIME)).await;
    assert!(matches!(error, Err(RunError::Lost { job: None, .. })), "{error:?}");
}

async fn a_listener_that_ignores_errors_is_dropped_after_a_partition(db: PostgresDb) {
    let (proxy, options) = Proxy::before(&db, "a").await;
    let proxy = Arc::new(proxy);
    let fence =
        Service::<PostgresDb>::new(PoolOptions::new(), options, |pool| db.builder(pool)).await;
    real_time(&db, Duration::from_secs(2)).await;
    let network = proxy.clone();
    let relay = fence.job(LEASE, move |ctx| {
        Box::pin(async move {
            let mut listener = PgListener::connect_with(&ctx.fenced_pool().await?).await?;
            listener.listen("outbox").await?;
            network.set(Mode::Swallow);
            for _ in 0..MOST_ERRORS {
                _ = listener.recv().await;
            }
            Err::<(), _>(anyhow::anyhow!("the loop has not yielded"))
        })
    });
    let error = fence.run(relay.fenced_pool().ttl(Duration::from_secs(2))).await;
    assert!(matches!(error, Err(RunError::Lost { job: None, .. })), "{error:?}");
}

/// fence cannot drop this job, so only the closed pool ends it.
async fn a_job_that_blocks_its_thread_gets_an_error<D: PoolDb>(db: D) {
    create_table(&db).await;
    let fence = Service::with_pool(&db, PoolOptions::new().acquire_timeout(HOUR)).await;
    real_time(&db, MAX_RUNTIME).await;
    for is_revoked in [false, true] {
        let (started, is_started) = oneshot::channel();
        let import = fence.job(LEASE, |ctx| {
            Box::pin(async {
                let pool = ctx.fenced_pool().await?;
                started.send(()).unwrap();
                let write_until_closed = async {
                    while !pool.is_closed() {
                        _ = through::<D>(&pool, WRITE).await;
                        tokio::time::sleep(Duration::from_millis(20)).await;
                    }
                };
                block_in_place(|| Handle::current().block_on(write_until_closed));
                anyhow::Ok(())
            })
        });
        let max_runtime = if is_revoked { HOUR } else { MAX_RUNTIME };
        let run = tokio::spawn(fence.run(import.fenced_pool().ttl(HOUR).max_runtime(max_runtime)));
        is_started.await.unwrap();
        if is_revoked {
            fence.admin().revoke(&LEASE.parse().unwrap(), HOUR, "why").await.unwrap();
        }
        assert!(within("the run ends", run).await.unwrap().unwrap_err().is_lost());
    }
}

#[derive(Clone, Copy, PartialEq)]
enum Interruption {
    MaxRuntime,
    Shutdown,
    Failure,
}

/// The job's write waits for a row lock, which the test releases after the run. No run follows.
async fn assert_ends_statement<D: PoolDb>(db: D, interruption: Interruption) {
    let fence = service(&db).await;
    let mut blocker = db.session("blocker").await;
    blocker.ok("BEGIN").await;
    blocker.ok(format!("{READ} FOR UPDATE")).await;
    real_time(&db, MAX_RUNTIME).await;
    let (connected, session) = oneshot::channel();
    let (fail, failure) = oneshot::channel::<()>();
    let import = fence.job(LEASE, |ctx| {
        Box::pin(async {
            let mut conn = ctx.fenced_pool().await?.acquire().await?;
            connected.send(D::send(&mut conn, D::PID).await?.int()).unwrap();
            tokio::select! {
                written = D::send(&mut conn, WRITE) => written?,
                _ = failure => anyhow::bail!("another branch has failed"),
            };
            Ok(())
        })
    });
    let max_runtime = if interruption == Interruption::MaxRuntime { MAX_RUNTIME } else { HOUR };
    let run = tokio::spawn(fence.run(import.fenced_pool().ttl(HOUR).max_runtime(max_runtime)));
    let session = session.await.unwrap();
    db.view().blocked(session.try_into().unwrap()).await;
    match interruption {
        Interruption::MaxRuntime => {}
        Interruption::Shutdown => {
            let unfinished = fence.shutdown(Duration::ZERO).await;
            assert!(matches!(&unfinished[..], [job] if !job.is_running), "{unfinished:?}");
        }
        Interruption::Failure => fail.send(()).unwrap(),
    }
    within("the run ends", run).await.unwrap().unwrap_err();

    blocker.ok("COMMIT").await;
    eventually("the session ends", async || !exists(&db, session).await).await;
    assert_eq!(db.int(READ).await, 0);
    assert_eq!(fence_tests::parked::row(&db.fence().await, LEASE).await.remaining, None);
}

async fn max_runtime_ends_a_statement<D: PoolDb>(db: D) {
    assert_ends_statement(db, Interruption::MaxRuntime).await;
}

async fn a_shutdown_ends_a_statement<D: PoolDb>(db: D) {
    assert_ends_statement(db, Interruption::Shutdown).await;
}

async fn a_failure_ends_a_statement<D: PoolDb>(db: D) {
    assert_ends_statement(db, Interruption::Failure).await;
}

/// A job that fails after it has asked for ATTACH. The proxy then holds its drain back.
fn fails<D: PoolDb>(lease: &str, proxy: &Arc<Proxy>) -> Job<'static, D::Db, (), anyhow::Error> {
    let proxy = proxy.clone();
    let fails = job(lease, move |ctx| {
        Box::pin(async move {
            ctx.attach_sql()?;
            proxy.set_at("fence_find_markers", Mode::Hold);
            anyhow::bail!("no network")
        })
    });
    fails.fenced_pool().ttl(HOUR)
}

async fn a_failed_run_spares_the_sessions_of_its_successor<D: PoolDb>(db: D)
where
    ConnectOptionsOf<D::Db>: Route,
{
    log::capture();
    let lease = &log::lease(LEASE);
    let successors = service(&db).await;
    let (proxy, fence) = Service::behind_proxy(&db).await;
    real_time(&db, Duration::from_secs(2)).await;
    let run = tokio::spawn(fence.run(fails::<D>(lease, &proxy)));
    eventually("the run drains", async || proxy.mode() == Mode::Hold).await;

    db.expire(lease).await;
    let b = PoolOwner::start(&successors, lease).await.unwrap();
    let mut session = attached(&db, &b).await;
    proxy.set(Mode::Pass);
    run.await.unwrap().unwrap_err();
    session.ok(WRITE).await;
    let logged = warnings(lease);
    assert!(!logged.iter().any(|line| line.contains("fenced pool")), "{logged:?}");
}

async fn a_failed_run_logs_that_it_could_not_drain<D: PoolDb>(db: D)
where
    ConnectOptionsOf<D::Db>: Route,
{
    log::capture();
    let lease = &log::lease(LEASE);
    let (proxy, fence) = Service::behind_proxy(&db).await;
    let error = fence.run(fails::<D>(lease, &proxy)).await.unwrap_err();
    assert!(matches!(error, RunError::Job(_)), "{error}");
    let logged = warnings(lease);
    assert!(logged.iter().any(|line| line.contains("`revoke`")), "{logged:?}");
    let row = fence_tests::parked::row(&db.fence().await, lease).await;
    assert_eq!((row.remaining, row.outcome.as_deref()), (None, Some("failed: no network")));
}

/// No retry would repeat a statement that is still running then.
async fn an_error_after_a_completion_ends_no_session<D: PoolDb>(db: D) {
    let fence = service(&db).await;
    let (sender, held) = oneshot::channel();
    let import = fence.job(LEASE, |ctx| {
        Box::pin(async {
            _ = sender.send(ctx.fenced_pool().await?.acquire().await?);
            ctx.complete(async |_| anyhow::Ok(())).await?;
            Err::<(), _>(anyhow::anyhow!("the mail was not sent"))
        })
    });
    fence.run(import.fenced_pool().ttl(HOUR)).await.unwrap_err();
    D::send(&mut held.await.unwrap(), WRITE).await.unwrap();
}
