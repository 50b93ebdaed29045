//! Poolers, pool hooks, failover and broken connections.

#[cfg(feature = "servers")]
mod checking_hooks;
mod connecting;
#[cfg(feature = "servers")]
mod demotion;
#[cfg(feature = "servers")]
mod failover;
#[cfg(feature = "servers")]
mod home;
mod hooks;
#[cfg(feature = "servers")]
mod pooler;
#[cfg(feature = "servers")]
mod scarcity;
#[cfg(feature = "servers")]
mod session_pooler;
#[cfg(feature = "servers")]
mod silence;
#[cfg(feature = "servers")]
mod transaction_pooler;
mod writers;

use fence_runtime::{Error, Fence, RunError};
pub use fence_tests::users::{drop_user, login, new_user};
use fence_tests::{app::on, jobs::job, servers::TestDb};
use sqlx::pool::PoolOptions;

/// Pool options whose `after_connect` hook runs `sql`.
fn connecting_with<D: TestDb>(sql: impl Into<String>) -> PoolOptions<D::Db> {
    let sql = sql.into();
    PoolOptions::new().after_connect(move |conn, _| {
        let sql = sql.clone();
        Box::pin(async move {
            D::run(conn, &sql).await.map(drop).map_err(|e| sqlx::Error::Protocol(e.to_string()))
        })
    })
}

/// Runs a job that commits `sql`, and returns the first value of its result.
async fn write<D: TestDb>(fence: &Fence<D::Db>, sql: &str) -> Result<String, RunError<Error>> {
    let sql = sql.to_owned();
    let writes = job("job", move |ctx| {
        Box::pin(async move {
            let mut tx = ctx.begin().await?;
            let done = on::<D>(tx.executor(), &sql).await.unwrap();
            tx.commit().await?;
            Ok(if sql.starts_with("SELECT") { done.text().unwrap_or_default() } else { sql })
        })
    });
    fence.run(writes).await
}
