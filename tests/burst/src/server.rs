//! A PostgreSQL with its default settings and its data on disk. The servers of the tests keep
//! theirs in memory, and do not wait for a commit to be flushed.

use std::{env, net::TcpListener, process::Stdio, time::Duration};

use anyhow::{Context, Result, ensure};
use sqlx::{AssertSqlSafe, Connection, PgConnection};
use tokio::{
    process::{Child, Command},
    time::{sleep, timeout},
};

/// Includes the download of the image.
const START_TIMEOUT: Duration = Duration::from_secs(300);

pub struct Server {
    pub port: u16,
    password: String,
    /// The container ends when its standard input closes, however this process ends.
    container: Child,
}

impl Server {
    pub async fn start() -> Result<Self> {
        let image = env::var("FENCE_TEST_POSTGRES_IMAGE").unwrap_or("postgres:18".into());
        let port = TcpListener::bind("127.0.0.1:0")?.local_addr()?.port();
        let password = format!("{:016x}", fastrand::u64(..));
        let script = format!(
            "echo {password} >/tmp/password
             initdb -D /tmp/data -E UTF8 --locale=C -A password --pwfile=/tmp/password || exit
             postgres -D /tmp/data -h 127.0.0.1 -p {port} -k '' 2>/tmp/log &
             cat"
        );
        let container = Command::new("docker")
            .args(["run", "--rm", "-i", "--network=host", "--user=postgres", "--entrypoint=sh"])
            .args([&image, "-c", &script])
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .spawn()
            .context("this benchmark needs Docker")?;
        let mut server = Self { port, password, container };
        let started = async {
            while server.connect().await.is_err() {
                ensure!(server.container.try_wait()?.is_none(), "the container has ended");
                sleep(Duration::from_millis(200)).await;
            }
            Ok(())
        };
        timeout(START_TIMEOUT, started).await.context("PostgreSQL has not started")??;
        Ok(server)
    }

    /// The port is the server's own, or that of a proxy.
    pub fn url(&self, port: u16, database: &str) -> String {
        format!("postgres://postgres:{}@127.0.0.1:{port}/{database}", self.password)
    }

    /// Returns its name. The checkpoint flushes what the previous contender has written.
    pub async fn new_database(&self) -> Result<String> {
        let name = format!("burst_{}", fastrand::u64(..));
        let mut conn = self.connect().await?;
        for sql in [format!("CREATE DATABASE {name}"), "CHECKPOINT".to_owned()] {
            sqlx::raw_sql(AssertSqlSafe(sql)).execute(&mut conn).await?;
        }
        conn.close().await?;
        Ok(name)
    }

    async fn connect(&self) -> sqlx::Result<PgConnection> {
        PgConnection::connect(&self.url(self.port, "postgres")).await
    }
}
