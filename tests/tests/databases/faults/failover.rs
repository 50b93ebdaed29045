//! Connections to a server that is no longer the primary, or no longer responds.

use std::time::{Duration, Instant};

use fence_runtime::{Error, Fence, RunError};
use fence_tests::{
    app::on,
    conformance,
    jobs::job,
    proxy::{Mode, Proxy, Route},
    servers::{Cluster, ConnectOptionsOf, InnoDb, PostgresDb, TestDb},
    witness,
};
use futures_util::future::try_join_all;
use sqlx::pool::PoolOptions;

use super::write;

conformance! { on postgres, mysql, mariadb: silent_connections_are_replaced }

mod innodb {
    fence_tests::conformance! { on mysql, mariadb: a_read_on_a_replica_is_rejected }
    use super::a_read_on_a_replica_is_rejected;
}

/// Runs `between` after the lease is acquired, then reads the counter.
async fn read<D: TestDb>(
    fence: &Fence<D::Db>,
    between: impl Future<Output = ()> + Send + 'static,
) -> Result<i64, RunError<Error>> {
    let reads = job(format!("reader {}", fastrand::u64(..)), |ctx| {
        Box::pin(async move {
            between.await;
            let mut read = ctx.read().await?;
            let n = on::<D>(read.executor(), "SELECT n FROM counter").await.unwrap().int();
            read.close().await.map(|()| n)
        })
    });
    fence.run(reads.ttl(Duration::from_secs(3600))).await
}

#[tokio::test]
async fn postgres_a_former_primary_serves_no_read() {
    let cluster = Cluster::start().await;
    let (old, new) = (&cluster.primary, &cluster.standby);
    old.sql("CREATE TABLE counter AS SELECT 0 AS n").await;
    let pool = old.pool("a");
    Fence::builder(pool.clone()).migrate().build().await.unwrap();
    new.catch_up(old).await;
    new.promote().await;
    // First the old primary is still writable, then it is back as a standby that lags.
    for (n, cause) in [(5, "lacks this run's token"), (6, "read-only standby")] {
        if n == 6 {
            old.stop().await;
            old.follow(new).await;
            old.sql("SELECT pg_wal_replay_pause()").await;
        }
        new.sql(&format!("UPDATE counter SET n = {n}")).await;
        pool.set_connect_options(new.options("a"));
        let builder = Fence::builder(pool.clone()).keeper_options(new.options("keeper"));
        let fence = builder.build().await.unwrap();
        // A dropped read closes its connection, so that the next one connects.
        let drops = job("drops", |ctx| Box::pin(async { ctx.read().await.map(drop) }));
        fence.run(drops).await.unwrap();
        let (moved, stale) = (pool.clone(), old.options("stale"));
        let stale_address = async move { moved.set_connect_options(stale) };
        let error = read::<PostgresDb>(&fence, stale_address).await.unwrap_err();
        assert!(error.to_string().contains(cause), "{error}");
        old.until("NOT EXISTS (SELECT FROM pg_stat_activity WHERE application_name = 'stale')")
            .await;
        pool.set_connect_options(new.options("a"));
        assert_eq!(read::<PostgresDb>(&fence, async {}).await.unwrap(), n);
    }
}

/// The test's user may write despite `read_only`, so no statement fails by itself.
async fn a_read_on_a_replica_is_rejected(db: InnoDb) {
    let db = db.started_with(&[]).await;
    db.sql("CREATE TABLE counter AS SELECT 5 AS n").await;
    let fence = db.fence().await;
    assert_eq!(read::<InnoDb>(&fence, async {}).await.unwrap(), 5);
    db.sql("SET GLOBAL read_only = 1").await;
    let error = read::<InnoDb>(&fence, async {}).await.unwrap_err();
    assert!(error.to_string().contains("read-only standby"), "{error}");
    write::<InnoDb>(&fence, "UPDATE counter SET n = 1").await.unwrap_err();
    db.sql("SET GLOBAL read_only = 0").await;
    assert_eq!(read::<InnoDb>(&fence, async {}).await.unwrap(), 5);
}

/// The silence meets an acquire, a ping, a BEGIN, and the hand-over from another run.
async fn silent_connections_are_replaced<D: TestDb>(db: D)
where
    ConnectOptionsOf<D::Db>: Route,
{
    witness::real_time(&db, Duration::from_secs(3)).await;
    drop(db.fence().await);
    let case = async |at: &'static str| {
        let (proxy, through) = Proxy::before(&db, "a").await;
        let pool = PoolOptions::<D::Db>::new().connect_lazy_with(through);
        let fence = fence_tests::builder(pool.clone()).build().await.unwrap();
        let direct = db.options("a");
        let silence = std::sync::Arc::new(move || {
            proxy.set(Mode::Hold);
            pool.set_connect_options(direct.clone());
        });
        let (inner, silent) = (fence.clone(), silence.clone());
        let commits = |lease: String, first: Option<std::sync::Arc<dyn Fn() + Send + Sync>>| {
            job(lease, move |ctx| {
                Box::pin(async move {
                    first.inspect(|first| first());
                    ctx.begin().await?.commit().await
                })
            })
            .ttl(Duration::from_secs(3))
            .renew(Duration::from_millis(250))
        };
        let outer = job(at, move |ctx| {
            Box::pin(async move {
                try_join_all((0..3).map(|_| ctx.check())).await?;
                for tx in try_join_all((0..3).map(|_| ctx.begin())).await? {
                    tx.commit().await?;
                }
                if at == "ping" {
                    tokio::time::sleep(Duration::from_secs(1)).await;
                }
                let (started, lease) = (Instant::now(), format!("{at} 2"));
                if at != "hand-over" {
                    silent();
                }
                match at {
                    "begin" => ctx.begin().await?.commit().await?,
                    _ => inner.run(commits(lease, Some(silent))).await.unwrap(),
                }
                Ok::<_, Error>(started.elapsed())
            })
        });
        let took = fence
            .run(outer.ttl(Duration::from_secs(3)).renew(Duration::from_millis(250)))
            .await
            .unwrap();
        assert!(took < Duration::from_secs(10), "{at}: {took:?}");
    };
    futures_util::future::join_all(["acquire", "ping", "begin", "hand-over"].map(case)).await;
}
