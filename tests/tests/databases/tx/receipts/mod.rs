//! The answer to COMMIT is lost, and the outcome is looked up by the transaction's receipt.

#[cfg(feature = "servers")]
mod cuts;
#[cfg(feature = "servers")]
mod look_up;
mod rows;
mod sqlite;

use std::time::Duration;

use fence_runtime::Fence;
use fence_tests::{
    proxy::{Proxy, Route},
    servers::{ConnectOptionsOf, TestDb},
};
use sqlx::pool::PoolOptions;

/// The lease of every test.
const LEASE: &str = "admin:payouts";

/// A fence whose pool of one connection goes through a proxy and whose keeper does not.
async fn behind_a_proxy<D: TestDb>(db: &D) -> (Proxy, Fence<D::Db>)
where
    ConnectOptionsOf<D::Db>: Route,
{
    let (proxy, through) = Proxy::before(db, "a").await;
    let pool = PoolOptions::new()
        .max_connections(1)
        .acquire_timeout(Duration::from_secs(5))
        .connect_lazy_with(through);
    let builder = fence_tests::builder(pool).keeper_options(db.options("a keeper")).receipts();
    let fence = builder.migrate().build().await.unwrap();
    (proxy, fence)
}

/// How many receipts there are.
async fn receipts<D: TestDb>(db: &D) -> i64 {
    db.int("SELECT count(*) FROM fenced_job_receipts").await
}
