//! A PostgreSQL primary and its streaming standby, for one test.
//!
//! Both nodes run in one container of the usual image and listen on 127.0.0.1. The container ends
//! when its standard input closes, so it cannot outlive the test process.

use std::{
    process::Stdio,
    sync::atomic::{AtomicU32, Ordering},
};

use sqlx::{ConnectOptions, Connection, PgPool, postgres::PgConnectOptions};
use tokio::{
    io::AsyncReadExt,
    process::{Child, Command},
};

use super::{container, postgres::pool, run_id};
use crate::{
    app::eventually,
    stepper::{Done, run_postgres, within},
};

/// `fsync` is off because a crash here ends the server, not the machine. The slow WAL writer makes
/// a crash lose the latest asynchronous commits.
const SETTINGS: &str = "
listen_addresses = '127.0.0.1'
unix_socket_directories = ''
fsync = off
autovacuum = off
shared_buffers = 16MB
wal_writer_delay = 10s
wal_retrieve_retry_interval = 50ms";

/// Two nodes. The fields keep their names when the roles change.
pub struct Cluster {
    /// The node that starts as the primary.
    pub primary: Node,
    /// The node that starts as its asynchronous standby.
    pub standby: Node,
    _container: Child,
}

/// One server of a [`Cluster`].
#[derive(Clone)]
pub struct Node {
    container: String,
    password: String,
    port: u16,
}

impl Cluster {
    /// Starts both nodes.
    ///
    /// # Panics
    /// If no container can be started.
    pub async fn start() -> Self {
        let cluster = Self::start_primary().await;
        cluster.standby.follow(&cluster.primary).await;
        cluster
    }

    /// Starts the primary only. [`Node::follow`] starts the standby.
    pub async fn start_primary() -> Self {
        let cluster = Self::container()
            .await
            .unwrap_or_else(|why| panic!("this test needs Docker with host networking: {why}"));
        let init = format!(
            "echo $PGPASSWORD >/nodes/password
             initdb --no-sync -E UTF8 --locale=C -U postgres -A password --pwfile=/nodes/password
             echo \"{SETTINGS}\" >>$PGDATA/postgresql.conf"
        );
        cluster.primary.shell(&init).await;
        cluster.primary.start().await;
        cluster
    }

    async fn container() -> Result<Self, String> {
        // `free_port` needs a different number for each server. The shared ones count from 1.
        static NEXT: AtomicU32 = AtomicU32::new(30);
        let number = NEXT.fetch_add(2, Ordering::Relaxed);
        let name = format!("fence-tests-{}-{:08x}-cluster-{number}", std::process::id(), run_id());
        let image = std::env::var("FENCE_TEST_POSTGRES_IMAGE").unwrap_or("postgres:18".into());
        let label = std::env::var("FENCE_TEST_LABEL").unwrap_or(std::process::id().to_string());
        let mut child = Command::new(container::client()?)
            .args(["run", "--rm", "-i", "--network=host", "--user=postgres", "--entrypoint=sh"])
            .args(["--tmpfs=/nodes:mode=1777", "--name", &name])
            .args(["--label", &format!("fence-tests={label}"), &image])
            // The last command keeps the shell as process 1, where it reaps stopped servers.
            .args(["-c", "echo; cat >/dev/null; true"])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .map_err(|error| format!("docker run: {error}"))?;
        if child.stdout.as_mut().expect("it is piped").read_u8().await.is_err() {
            let output = child.wait_with_output().await.map_err(|error| error.to_string())?;
            return Err(String::from_utf8_lossy(&output.stderr).into_owned());
        }
        let password = format!("{:016x}", fastrand::u64(..));
        let node = |number| {
            let (container, password) = (name.clone(), password.clone());
            container::free_port(number).map(|port| Node { container, password, port })
        };
        Ok(Self { primary: node(number)?, standby: node(number + 1)?, _container: child })
    }
}

impl Node {
    /// Its port on 127.0.0.1, which survives restarts.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// The superuser's connect options. The server's views show the connections as `who`.
    pub fn options(&self, who: &str) -> PgConnectOptions {
        PgConnectOptions::new_without_pgpass()
            .host("127.0.0.1")
            .port(self.port)
            .username("postgres")
            .password(&self.password)
            .database("postgres")
            .application_name(who)
    }

    /// A lazy pool. `Pool::set_connect_options` moves it to the other node.
    pub fn pool(&self, who: &str) -> PgPool {
        pool(&self.options(who), who, 10)
    }

    /// Runs SQL that must succeed, on a new connection.
    pub async fn sql(&self, sql: &str) -> Done {
        within(sql, async {
            let mut conn = self.options("test").connect().await.expect("the node is running");
            let answer = run_postgres(&mut conn, sql).await;
            _ = conn.close().await;
            answer.unwrap_or_else(|refused| panic!("{sql}: {refused}"))
        })
        .await
    }

    /// Waits until an SQL condition is true on this node.
    pub async fn until(&self, condition: &str) {
        let sql = format!("SELECT count(*) WHERE {condition}");
        eventually(condition, async || self.sql(&sql).await.int() == 1).await;
    }

    /// Sets whether commits on this primary wait for its standby.
    pub async fn set_synchronous(&self, on: bool) {
        let names = if on { "*" } else { "" };
        self.sql(&format!("ALTER SYSTEM SET synchronous_standby_names = '{names}'")).await;
        self.sql("SELECT pg_reload_conf()::text").await;
        self.until(&format!("current_setting('synchronous_standby_names') = '{names}'")).await;
        // Backends learn of the change through the checkpointer.
        self.sql("CHECKPOINT").await;
    }

    /// Waits until this standby has replayed every commit of `primary`.
    pub async fn catch_up(&self, primary: &Self) {
        // Flushes asynchronous commits: only flushed WAL is sent.
        primary.sql("CHECKPOINT").await;
        let lsn = primary.sql("SELECT pg_current_wal_flush_lsn()::text").await.text();
        self.until(&format!("pg_last_wal_replay_lsn() >= '{}'", lsn.expect("a position"))).await;
    }

    /// Starts a stopped node in its last role, and waits until it accepts connections.
    pub async fn start(&self) {
        self.shell("pg_ctl -w -l $PGDATA.log start").await;
    }

    /// Shuts the node down cleanly.
    pub async fn stop(&self) {
        self.shell("pg_ctl -w -m fast stop").await;
    }

    /// Ends the node at once. WAL that is still in memory is lost.
    pub async fn crash(&self) {
        self.shell("pg_ctl -w -m immediate stop").await;
    }

    /// Makes this running standby a primary.
    pub async fn promote(&self) {
        self.shell("pg_ctl -w promote").await;
    }

    /// Replaces this stopped node's data with a copy of `primary`, and starts it as its standby.
    pub async fn follow(&self, primary: &Self) {
        let copy = format!(
            "rm -rf $PGDATA
             pg_basebackup -h 127.0.0.1 -p {} -U postgres -D $PGDATA -R -c fast -X fetch --no-sync
             sed -i /synchronous_standby_names/d $PGDATA/postgresql.auto.conf",
            primary.port
        );
        self.shell(&copy).await;
        self.start().await;
        primary.until("EXISTS (SELECT FROM pg_stat_replication WHERE state = 'streaming')").await;
    }

    async fn shell(&self, script: &str) {
        let Self { container, password, port } = self;
        let whole = format!(
            "export PGDATA=/nodes/{port} PGPORT={port} PGPASSWORD={password}
             trap 'tail $PGDATA.log >&2 || true' EXIT
             {script}"
        );
        let mut command = Command::new(container::client().expect("it started the container"));
        command.args(["exec", container, "sh", "-ec", &whole]);
        let output = within(script, command.output()).await.expect("docker exec");
        assert!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
    }
}
