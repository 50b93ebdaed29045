//! A database on the running cluster, and the script that causes the cluster's faults.

use std::{marker::PhantomData, path::Path, time::Duration};

use anyhow::Result;
use fence_runtime::{Fence, Isolation};
use fence_tests::{servers::TestDb, stepper::LIMIT};
use sqlx::{Connection, Database, Pool};
use tokio::{
    process::Command,
    time::{Instant, sleep, timeout, timeout_at},
};

/// A new database, reached through the cluster's proxy. `D` only selects the driver.
pub struct Cluster<D> {
    pub url: String,
    driver: PhantomData<D>,
}

impl<D: TestDb> Cluster<D> {
    pub async fn with_new_database() -> Self {
        let url = std::env::var("FENCE_TEST_CLUSTER_URL").expect("run this with `.ci/clusters`");
        let mut cluster = Self { url, driver: PhantomData };
        let name = format!("fence_{}", fastrand::u32(..));
        cluster.sql(&format!("CREATE DATABASE {name}")).await.unwrap();
        let (server, _) = cluster.url.rsplit_once('/').unwrap();
        cluster.url = format!("{server}/{name}");
        cluster
    }

    /// A fence with a pool of its own, as a replica of a service has.
    pub async fn replica(&self, name: &str) -> Fence<D::Db> {
        let pool = Pool::connect(&self.url).await.unwrap();
        let builder = Fence::builder(pool).holder(name).isolation(Isolation::ReadCommitted);
        builder.migrate().build().await.unwrap()
    }

    /// Runs SQL whose columns are all integers. It uses a new connection, because an old one may
    /// still lead to a former primary.
    pub async fn sql(&self, sql: &str) -> Result<Vec<Vec<i64>>> {
        let connect = <D::Db as Database>::Connection::connect(&self.url);
        let mut connection = timeout(Duration::from_secs(5), connect).await??;
        let response = timeout(Duration::from_secs(20), D::run(&mut connection, sql)).await?;
        let rows = response.map_err(anyhow::Error::msg)?.values;
        connection.close().await?;
        let integer = |value: Option<String>| value.unwrap().parse().unwrap();
        Ok(rows.into_iter().map(|row| row.into_iter().map(integer).collect()).collect())
    }

    /// Runs a command of the cluster's script, whose header describes them.
    pub async fn command(&self, command: &str) {
        let name = if D::NAME == "postgres" { "patroni.sh" } else { "group-replication.sh" };
        let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../.ci").join(name);
        let status = Command::new(script).arg(command).kill_on_drop(true).status();
        let status = timeout(5 * LIMIT, status).await.expect(command).unwrap();
        assert!(status.success(), "`{name} {command}` failed: {status}");
    }
}

/// Retries until `attempt` succeeds. Panics with the last error after two minutes.
pub async fn eventually<T>(what: &str, mut attempt: impl AsyncFnMut() -> Result<T>) -> T {
    let deadline = Instant::now() + 2 * LIMIT;
    let mut last_error = None;
    while Instant::now() < deadline {
        match timeout_at(deadline, attempt()).await {
            Ok(Ok(value)) => return value,
            Ok(Err(error)) => last_error = Some(error),
            Err(_) => break,
        }
        sleep(Duration::from_millis(100)).await;
    }
    panic!("timed out waiting until {what}; the last error was {last_error:?}");
}
