//! A database of one test on the Citus cluster of `FENCE_TEST_CITUS_URL`.

use std::sync::atomic::{AtomicU32, Ordering};

use fence_runtime::{
    Fence, FenceBuilder,
    sqlx::{
        AssertSqlSafe, ConnectOptions, Connection, Executor, PgPool, Postgres,
        postgres::PgConnectOptions, query_as, query_scalar,
    },
};

use crate::{
    proxy::{Proxy, Route},
    servers::{block_on, with_database},
};

/// A coordinator and two workers. The database is dropped with this value. That needs a
/// multi-threaded runtime, because the proxies must close their connections meanwhile.
pub struct Citus {
    /// Of the test's database on the coordinator.
    pub url: String,
    /// Connects to that URL.
    pub pool: PgPool,
    /// The coordinator reaches each worker through one of these.
    pub links: Vec<Proxy>,
    name: String,
    /// The coordinator, and then the workers.
    nodes: Vec<PgConnectOptions>,
}

impl Citus {
    /// A database with the distributed table `ledger`, which has one shard on each worker.
    pub async fn open() -> Self {
        let citus = Self::without_tables().await;
        citus.sql("CREATE TABLE ledger (account bigint, cents bigint)").await;
        citus.sql("SELECT create_distributed_table('ledger', 'account', shard_count => 2)").await;
        citus
    }

    /// An empty database.
    pub async fn without_tables() -> Self {
        static NEXT: AtomicU32 = AtomicU32::new(1);
        let url = std::env::var("FENCE_TEST_CITUS_URL")
            .expect("set FENCE_TEST_CITUS_URL to a Citus coordinator: see CONTRIBUTING.md");
        let nodes = find_nodes(url.parse().expect("a PostgreSQL URL")).await;
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        let name = format!("fence_citus_{}_{number}", std::process::id());
        for node in &nodes {
            send(node, format!("CREATE DATABASE {name}")).await;
            send(&node.clone().database(&name), "CREATE EXTENSION citus".into()).await;
        }
        let mut links = Vec::new();
        for worker in &nodes[1..] {
            links.push(Proxy::to(worker.server()).await.expect("a free port"));
        }
        let url = with_database(&url, &name);
        let pool = PgPool::connect(&url).await.expect("the coordinator is up");
        let citus = Self { url, pool, links, name, nodes };
        citus.register_nodes().await;
        citus
    }

    async fn register_nodes(&self) {
        // Adding a node updates roles, which all databases share.
        static ONE_AT_A_TIME: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());
        let _turn = ONE_AT_A_TIME.lock().await;
        let port = self.nodes[0].get_port();
        self.sql(format!("SELECT citus_set_coordinator_host('127.0.0.1', {port})")).await;
        for link in &self.links {
            self.sql(format!("SELECT citus_add_node('127.0.0.1', {})", link.port())).await;
        }
    }

    /// A builder over a pool of its own, which does not migrate.
    pub fn builder(&self) -> FenceBuilder<Postgres> {
        Fence::builder(PgPool::connect_lazy(&self.url).expect("a valid URL"))
    }

    /// A replica of a service.
    pub async fn fence(&self) -> Fence<Postgres> {
        self.builder().migrate().build().await.expect("a fence")
    }

    /// Connect options for the test's database on the first worker.
    pub fn worker_options(&self) -> PgConnectOptions {
        self.nodes[1].clone().database(&self.name)
    }

    /// An account whose rows of `ledger` are behind this link.
    pub async fn account_on(&self, link: usize) -> i64 {
        self.int(format!(
            "SELECT min(id) FROM generate_series(1::bigint, 99) id JOIN pg_dist_shard_placement
             ON shardid = get_shard_id_for_distribution_column('ledger', id) WHERE nodeport = {}",
            self.links[link].port()
        ))
        .await
    }

    /// Starts to record what the coordinator sends to the workers.
    pub fn record(&self) {
        self.links.iter().for_each(Proxy::record);
    }

    /// The workers' transactions since then that have written, and got a COMMIT without PREPARE.
    pub fn unprepared_writes(&self) -> Vec<String> {
        const WRITES: [&str; 6] =
            ["INSERT INTO", "UPDATE public.", "DELETE FROM", "COPY public.", "MERGE", "TRUNCATE"];
        let connections = Vec::from_iter(self.links.iter().flat_map(Proxy::recorded));
        let transactions = connections.iter().flat_map(|sent| sent.split("BEGIN TRANSACTION"));
        // A command ends with a zero byte.
        let committed = transactions.filter_map(|sent| Some(sent.split_once("COMMIT\0")?.0));
        let written = committed.filter(|sent| WRITES.iter().any(|write| sent.contains(write)));
        written.map(str::to_owned).collect()
    }

    /// Does what Citus does once a minute by default.
    pub async fn recover(&self) {
        self.sql("SELECT recover_prepared_transactions()").await;
    }

    /// Runs SQL in a new session, which has no cached connection to a worker.
    pub async fn sql(&self, sql: impl Into<String>) {
        send(&self.pool.connect_options(), sql.into()).await;
    }

    /// The `bigint` that a query returns in a new session.
    pub async fn int(&self, sql: impl Into<String>) -> i64 {
        let mut conn = self.pool.connect_options().connect().await.expect("the coordinator is up");
        query_scalar(AssertSqlSafe(sql.into())).fetch_one(&mut conn).await.expect("a number")
    }
}

impl Drop for Citus {
    fn drop(&mut self) {
        self.links.clear();
        let drop_all = async {
            for node in &self.nodes {
                if let Err(error) = drop_database(node, &self.name).await {
                    eprintln!("{} remains on {}: {error}", self.name, node.server());
                }
            }
        };
        std::thread::scope(|scope| _ = scope.spawn(|| block_on(drop_all)));
    }
}

async fn drop_database(node: &PgConnectOptions, name: &str) -> anyhow::Result<()> {
    let mut inside = node.clone().database(name).connect().await?;
    let prepared = "SELECT gid FROM pg_prepared_xacts WHERE database = current_database()";
    for id in query_scalar::<_, String>(prepared).fetch_all(&mut inside).await? {
        inside.execute(AssertSqlSafe(format!("ROLLBACK PREPARED '{id}'"))).await?;
    }
    inside.close().await?;
    let sql = format!("DROP DATABASE {name} WITH (FORCE)");
    node.connect().await?.execute(AssertSqlSafe(sql)).await?;
    Ok(())
}

async fn find_nodes(coordinator: PgConnectOptions) -> Vec<PgConnectOptions> {
    let mut conn = coordinator.connect().await.expect("the coordinator is up");
    let interval = query_scalar("SHOW citus.recover_2pc_interval").fetch_one(&mut conn).await;
    let interval: String = interval.expect("Citus is loaded");
    assert_eq!(interval, "-1", "the tests decide when to recover: set citus.recover_2pc_interval");
    let workers = "SELECT nodename, nodeport FROM pg_dist_node WHERE groupid > 0 LIMIT 2";
    let workers: Vec<(String, i32)> = query_as(workers).fetch_all(&mut conn).await.expect("nodes");
    assert_eq!(workers.len(), 2, "the cluster needs two workers");
    let mut nodes = vec![coordinator.clone()];
    for (host, port) in workers {
        nodes.push(coordinator.clone().host(&host).port(port.try_into().expect("a port")));
    }
    nodes
}

async fn send(node: &PgConnectOptions, sql: String) {
    let mut conn = node.connect().await.expect("the node is up");
    if let Err(error) = conn.execute(AssertSqlSafe(sql.as_str())).await {
        panic!("{sql}: {error}");
    }
}
