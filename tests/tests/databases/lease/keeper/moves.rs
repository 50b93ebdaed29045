//! The database's name moves to another server, and the old server stays up and writable.

use std::{sync::Arc, time::Duration};

use fence_runtime::{Error, Fence, Work};
use fence_tests::{
    app::{eventually, on},
    jobs::{job, token_of},
    parked::{HOUR, OFTEN, Parked, renewals, row},
    proxy::{Proxy, Route},
    servers::{Cluster, ConnectOptionsOf, InnoDb, PostgresDb, TestDb},
};
use futures_util::future::join_all;
use sqlx::{Pool, pool::PoolOptions};

fence_tests::conformance! { on mysql, mariadb: renewal_follows_the_database }

#[tokio::test]
async fn postgres_renewal_follows_the_database() {
    let cluster = Cluster::start().await;
    let old = cluster.primary.options("a");
    prepare::<PostgresDb>(&old).await;
    cluster.standby.catch_up(&cluster.primary).await;
    cluster.standby.promote().await;
    Servers::<PostgresDb> { old, new: cluster.standby.options("a") }.check().await;
}

/// The second server stands for a promoted replica: it has the same login, database and rows.
async fn renewal_follows_the_database(db: InnoDb) {
    let second = db.started_with(&[]).await;
    second.sql(format!("CREATE DATABASE {}", db.name())).await;
    let old = db.options("a");
    let new = second.options("a").database(db.name());
    prepare::<InnoDb>(&old).await;
    prepare::<InnoDb>(&new).await;
    Servers::<InnoDb> { old, new }.check().await;
}

/// A lease that both servers know from before the move.
const KNOWN: &str = "known";

async fn prepare<D: TestDb>(server: &ConnectOptionsOf<D::Db>) {
    let pool = Pool::<D::Db>::connect_lazy_with(server.clone());
    let fence = fence_tests::builder(pool).migrate().build().await.unwrap();
    fence.run(token_of(KNOWN)).await.unwrap();
    fence.shutdown(Duration::ZERO).await;
}

struct Servers<D: TestDb> {
    old: ConnectOptionsOf<D::Db>,
    new: ConnectOptionsOf<D::Db>,
}

/// A replica that has run a job on the old server, before its name has moved.
struct Moved<D: TestDb> {
    fence: Fence<D::Db>,
    /// Counts the replica's connections to the old server.
    to_old: Arc<Proxy>,
    /// A fence that reads the new server.
    on_new: Fence<D::Db>,
    _name: Proxy,
}

impl<D: TestDb> Servers<D>
where
    ConnectOptionsOf<D::Db>: Route,
{
    /// The cases share the two servers, which take seconds to start.
    async fn check(&self) {
        self.a_missing_row_is_renewed_on_a_new_connection("unknown").await;
        self.a_missing_row_is_renewed_on_a_new_connection(KNOWN).await;
        self.short_jobs_are_released_on_a_new_connection().await;
        self.no_connection_outlives_the_pools_lifetime().await;
    }

    /// Returns when only the renewal connection leads to the old server.
    async fn replica(&self, pool: PoolOptions<D::Db>) -> Moved<D> {
        let to_old = Arc::new(Proxy::to(self.old.server()).await.unwrap());
        let name = Proxy::to(self.old.through(to_old.port()).server()).await.unwrap();
        let pool = pool.connect_lazy_with(self.old.through(name.port()));
        let fence = fence_tests::builder(pool).default_ttl(HOUR).build().await.unwrap();
        let commits = job("earlier", |ctx| Box::pin(async { ctx.begin().await?.commit().await }));
        fence.run(commits).await.unwrap();

        name.redirect(self.new.server());
        let closed = eventually("the others close", async || to_old.open_connections() <= 1);
        // Idle connections would close after a minute anyway.
        tokio::time::timeout(Duration::from_secs(40), closed).await.expect("idle ones have closed");
        let on_new = fence_tests::builder(Pool::connect_lazy_with(self.new.clone())).build().await;
        Moved { fence, to_old, on_new: on_new.unwrap(), _name: name }
    }

    /// Only a missing row can show this replica that the database has moved.
    async fn replica_without_lifetime(&self) -> Moved<D> {
        self.replica(PoolOptions::new().max_lifetime(None).idle_timeout(OFTEN)).await
    }

    async fn a_missing_row_is_renewed_on_a_new_connection(&self, lease: &str) {
        let moved = self.replica_without_lifetime().await;
        let parked = Parked::for_good(&moved.fence, lease).await;
        tokio::select! {
            () = renewals(&moved.on_new, lease, 2) => {}
            () = eventually("the job ends", async || !parked.is_running()) => {}
        }
        parked.end().await;
        assert_eq!(row(&moved.on_new, lease).await.remaining, None);
    }

    /// Such jobs end before their first renewal. Several at once are released in a batch.
    async fn short_jobs_are_released_on_a_new_connection(&self) {
        for count in [1, 20] {
            let moved = self.replica_without_lifetime().await;
            let leases = Vec::from_iter((0..count).map(|n| format!("short {n} of {count}")));
            let fails = |lease| job(lease, |_| Box::pin(async { Err::<(), _>("refused") }));
            join_all(leases.iter().map(|lease| moved.fence.run(fails(lease)))).await;
            moved.fence.released().await;
            for lease in &leases {
                let row = row(&moved.on_new, lease).await;
                assert_eq!(
                    (row.remaining, row.outcome.as_deref()),
                    (None, Some("failed: refused"))
                );
            }
        }
    }

    /// The job is not renewed, so only the age of the renewal connection can end it.
    async fn no_connection_outlives_the_pools_lifetime(&self) {
        let moved = self.replica(PoolOptions::new().max_lifetime(Duration::from_secs(2))).await;
        let to_old = moved.to_old.clone();
        let waits = job("waits", |ctx| {
            Box::pin(async move {
                eventually("the last one closes", async || to_old.open_connections() == 0).await;
                let mut tx = ctx.begin().await?;
                on::<D>(tx.executor(), "SELECT 1").await.unwrap();
                tx.commit().await?;
                Ok::<_, Error>(())
            })
        });
        moved.fence.run(waits.work(Work::once("key").max_attempts(1))).await.unwrap();
        let row = row(&moved.on_new, "waits").await;
        assert_eq!((row.remaining, row.outcome.as_deref()), (None, Some("succeeded")));
    }
}
