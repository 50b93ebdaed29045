//! The keeper where heartbeats usually stop: with blocked executors, exhausted pools, killed and
//! dead connections, servers that refuse, busy files, and thousands of leases at once.
//!
//! That a lease is kept is shown by counting its renewals. Leases that must be lost live for a
//! [`TTL`] in real time.

mod blocked;
#[cfg(feature = "servers")]
mod crowd;
mod files;
#[cfg(feature = "servers")]
mod moves;
#[cfg(feature = "servers")]
mod network;
#[cfg(feature = "servers")]
mod refusals;
#[cfg(feature = "servers")]
mod release;
#[cfg(feature = "servers")]
mod replacement;

use std::time::Duration;

use fence_runtime::Fence;
use fence_tests::{
    log,
    proxy::{Proxy, Route},
    servers::{ConnectOptionsOf, TestDb},
};

/// The time to live of leases that must be lost: the test waits for the loss. One try to renew has
/// a third of it, and may need a new connection.
const TTL: Duration = Duration::from_secs(2);
/// The time to live of leases that must be kept through a disturbance: longer than [`TTL`], because
/// the machine may stand still meanwhile.
const PATIENT: Duration = Duration::from_secs(4);

/// A fence whose keeper, and nothing else, goes through a proxy.
async fn keeper_behind_proxy<D: TestDb>(db: &D) -> (Proxy, Fence<D::Db>)
where
    ConnectOptionsOf<D::Db>: Route,
{
    log::capture();
    let (proxy, through) = Proxy::before(db, "keeper").await;
    let fence = fence_tests::builder(db.pool().clone())
        .keeper_options(through)
        .migrate()
        .build()
        .await
        .unwrap();
    (proxy, fence)
}

const NO_RENEWALS: &str = "leases cannot be renewed";
const RENEWALS_AGAIN: &str = "leases can be renewed again";

fn released<D: TestDb>() -> String {
    format!("SELECT count(*) FROM fenced_job_leases WHERE leased_until = {}", D::EXPIRED)
}
