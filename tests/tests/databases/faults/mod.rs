//! Poolers, pool hooks, failover and broken connections.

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

/// A new user with all rights in this database, the password `first`, and a connection limit.
pub async fn new_user<D: TestDb>(db: &D, connections: u32) -> String {
    let user = format!("fence_user_{:x}", fastrand::u64(..));
    if D::NAME == "postgres" {
        // Cheap logins in a debug build. The setting needs PostgreSQL 16.
        _ = db.try_sql("SET scram_iterations = 1").await;
    }
    db.sql(match D::NAME {
        "postgres" => format!(
            "CREATE ROLE {user} LOGIN PASSWORD 'first' CONNECTION LIMIT {connections};
             GRANT ALL ON SCHEMA public TO {user}"
        ),
        _ => format!(
            "CREATE USER {user} IDENTIFIED BY 'first' WITH MAX_USER_CONNECTIONS {connections};
             GRANT ALL ON * TO {user}"
        ),
    })
    .await;
    user
}

pub async fn drop_user<D: TestDb>(db: &D, user: &str) {
    if D::NAME == "postgres" {
        db.sql(format!("DROP OWNED BY {user} CASCADE")).await;
    }
    db.sql(format!("DROP USER {user}")).await;
}

pub fn login<D: TestDb>(
    db: &D,
    user: &str,
    password: &str,
) -> fence_tests::servers::ConnectOptionsOf<D::Db> {
    let (scheme, rest) = db.url().split_once("://").unwrap();
    let server = rest.rsplit('@').next().unwrap();
    format!("{scheme}://{user}:{password}@{server}").parse().unwrap()
}
