//! An outage begins just as the job returns `Ok`, so the run cannot confirm its lease.

use std::sync::Arc;

use tokio::task::JoinHandle;

use super::*;

conformance! { on postgres, mysql, mariadb:
    a_short_outage_does_not_fail_the_run,
    a_shutdown_ends_the_wait,
    a_loss_ends_the_wait,
    a_shutdown_does_not_interrupt_the_first_read,
}

struct Outage<D: PoolDb> {
    fence: Service<D>,
    proxy: Arc<Proxy>,
    run: JoinHandle<Result<(), RunError<anyhow::Error>>>,
}

/// Returns once the run's read of its lease has met the fault. Renewals bypass the proxy.
async fn outage<D: PoolDb>(db: &D, fault: Mode) -> Outage<D>
where
    ConnectOptionsOf<D::Db>: Route,
{
    create_table(db).await;
    let (proxy, fence) = Service::behind_proxy(db).await;
    let network = proxy.clone();
    let import = fence.job(LEASE, move |ctx| {
        Box::pin(async move {
            through::<D>(&ctx.fenced_pool().await?, WRITE).await?;
            network.set_at("fence_read_lease", fault);
            Ok(())
        })
    });
    let run = tokio::spawn(fence.run(import.fenced_pool().ttl(HOUR).renew(OFTEN)));
    eventually("the outage begins", async || proxy.mode() == fault).await;
    Outage { fence, proxy, run }
}

impl<D: PoolDb> Outage<D> {
    async fn await_retries(&self) {
        let before = self.proxy.connections();
        let has_retried = async || self.proxy.connections() > before + 6 || self.run.is_finished();
        eventually("the run retries", has_retried).await;
    }
}

async fn a_short_outage_does_not_fail_the_run<D: PoolDb>(db: D)
where
    ConnectOptionsOf<D::Db>: Route,
{
    let outage = outage(&db, Mode::Cut).await;
    outage.await_retries().await;
    outage.proxy.set(Mode::Pass);
    within("the run ends", outage.run).await.unwrap().unwrap();
    assert_eq!(db.int(READ).await, 1);
}

/// The retry gets no response, and must not be awaited.
async fn a_shutdown_ends_the_wait<D: PoolDb>(db: D)
where
    ConnectOptionsOf<D::Db>: Route,
{
    let outage = outage(&db, Mode::Cut).await;
    outage.await_retries().await;
    real_time(&db, Duration::from_secs(5)).await;
    outage.proxy.set(Mode::Swallow);
    let unfinished = outage.fence.shutdown(Duration::from_millis(300)).await;
    assert!(unfinished.is_empty(), "{unfinished:?}");
    assert!(outage.run.await.unwrap().unwrap_err().is_lost());
}

async fn a_loss_ends_the_wait<D: PoolDb>(db: D)
where
    ConnectOptionsOf<D::Db>: Route,
{
    let outage = outage(&db, Mode::Cut).await;
    outage.await_retries().await;
    db.expire(LEASE).await;
    let error = within("the run ends", outage.run).await.unwrap().unwrap_err();
    assert!(error.to_string().contains("it expired"), "{error}");
}

async fn a_shutdown_does_not_interrupt_the_first_read<D: PoolDb>(db: D)
where
    ConnectOptionsOf<D::Db>: Route,
{
    let outage = outage(&db, Mode::Hold).await;
    let recover = async {
        tokio::time::sleep(OFTEN).await;
        outage.proxy.set(Mode::Pass);
    };
    tokio::join!(outage.fence.shutdown(Duration::ZERO), recover);
    outage.run.await.unwrap().unwrap();
}

/// Not `conformance!`, because only a runtime with one thread can advance its clock.
#[tokio::test]
async fn postgres_a_long_outage_fails_the_run() {
    let db = PostgresDb::open().await;
    let outage = outage(&db, Mode::Cut).await;
    outage.await_retries().await;
    tokio::time::pause();
    tokio::time::advance(Duration::from_secs(30)).await;
    tokio::time::resume();
    let error = outage.run.await.unwrap().unwrap_err();
    assert!(error.to_string().contains("the lease row could not be read"), "{error}");
}
