//! MySQL and MariaDB: a database per test on the server of `FENCE_TEST_MYSQL_URL` or
//! `FENCE_TEST_MARIADB_URL`, or in a container of each.

mod admin;

use std::{
    collections::HashSet,
    sync::{
        Arc, Mutex, OnceLock,
        atomic::{AtomicU32, Ordering},
        mpsc,
    },
    time::{Duration, Instant},
};

use sqlx::{
    ConnectOptions, MySql, MySqlConnection, MySqlPool, Pool,
    mysql::{MySqlConnectOptions, MySqlPoolOptions},
};
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};

use self::admin::{Admin, administer};
use super::{
    TestDb,
    container::{self, Recipe, Running},
    machine::is_kept,
    run_id, with_database,
};
use crate::stepper::{self, Answer, Answers, Session, View};

/// Opens databases on MySQL.
pub enum MySqlDb {}

impl MySqlDb {
    /// A fresh database.
    ///
    /// # Panics
    /// If the server cannot be started.
    pub async fn open() -> InnoDb {
        InnoDb::open(&MYSQL).await
    }
}

/// Opens databases on MariaDB.
pub enum MariaDb {}

impl MariaDb {
    /// A fresh database.
    ///
    /// # Panics
    /// If the server cannot be started.
    pub async fn open() -> InnoDb {
        InnoDb::open(&MARIADB).await
    }
}

/// A database of one test on MySQL or on MariaDB.
///
/// The servers' views show no name of a connection but that of its user: so every `who` is a user
/// of its own, with all privileges.
pub struct InnoDb {
    name: String,
    url: String,
    options: MySqlConnectOptions,
    pool: MySqlPool,
    view: View,
    server: &'static Server,
    private: Option<Arc<PrivateServer>>,
}

/// Stops a server when its last database is dropped.
struct PrivateServer(&'static Server);

impl Drop for PrivateServer {
    fn drop(&mut self) {
        _ = self.0.order(AdminCommand::Stop);
    }
}

/// What differs between MySQL and MariaDB.
struct Product {
    name: &'static str,
    url: &'static str,
    what_to_do: &'static str,
    image: &'static str,
    variable: &'static str,
    mariadb: bool,
    command: &'static [&'static str],
    server: OnceLock<Result<Server, String>>,
}

// No data has to survive a crash. Many connections, because several tests at once have 32
// contenders each.
static MYSQL: Product = Product {
    name: "mysql",
    url: "FENCE_TEST_MYSQL_URL",
    what_to_do: "start Docker, or set FENCE_TEST_MYSQL_URL to a server where databases and users \
                 may be created",
    image: "mysql:8.4",
    variable: "FENCE_TEST_MYSQL_IMAGE",
    mariadb: false,
    command: &[
        "mysqld",
        "--loose-mysqlx=OFF",
        "--skip-log-bin",
        "--innodb-flush-log-at-trx-commit=0",
        "--innodb-doublewrite=OFF",
        "--innodb-buffer-pool-size=64M",
        "--max-connections=600",
        // The tests read only threads, locks, transactions and variables.
        "--performance-schema-instrument=memory/%=OFF",
        "--performance-schema-instrument=wait/io/%=OFF",
        "--performance-schema-consumer-statements-digest=OFF",
        "--performance-schema-error-size=0",
        "--performance-schema-digests-size=0",
        "--performance-schema-events-statements-history-long-size=0",
        "--performance-schema-events-statements-history-size=0",
        "--max-digest-length=0",
        // Few cores, little data, short-lived connections.
        "--innodb-sync-spin-loops=0",
        "--loose-innodb-log-writer-threads=OFF",
        "--innodb-log-buffer-size=4M",
        "--loose-innodb-redo-log-capacity=32M",
        "--thread-cache-size=100",
    ],
    server: OnceLock::new(),
};
static MARIADB: Product = Product {
    name: "mariadb",
    url: "FENCE_TEST_MARIADB_URL",
    what_to_do: "start Docker, or set FENCE_TEST_MARIADB_URL to a server where databases and \
                 users may be created",
    image: "mariadb:11.8",
    variable: "FENCE_TEST_MARIADB_IMAGE",
    mariadb: true,
    command: &[
        "mariadbd",
        "--skip-log-bin",
        "--innodb-flush-log-at-trx-commit=0",
        "--innodb-doublewrite=OFF",
        "--innodb-buffer-pool-size=64M",
        "--max-connections=600",
    ],
    server: OnceLock::new(),
};

impl InnoDb {
    async fn open(product: &'static Product) -> Self {
        let Product { name, what_to_do, .. } = product;
        let server = server(product).unwrap_or_else(|why| {
            panic!("no {name} server: {why}. To run this test, {what_to_do}")
        });
        Self::on(server, None).await
    }

    /// A database on a server of its own, started with these options besides the usual ones: always
    /// in a container, removed with the database.
    ///
    /// # Panics
    /// If the container cannot be started.
    pub async fn started_with(&self, options: &'static [&'static str]) -> Self {
        let server = start(self.server.product, String::new(), options)
            .unwrap_or_else(|why| panic!("this test needs Docker for a server of its own: {why}"));
        let server = &*Box::leak(Box::new(server));
        Self::on(server, Some(Arc::new(PrivateServer(server)))).await
    }

    async fn on(server: &'static Server, private: Option<Arc<PrivateServer>>) -> Self {
        static NEXT: AtomicU32 = AtomicU32::new(1);
        let name = format!("fence_test_{:08x}_{}", run_id(), NEXT.fetch_add(1, Ordering::Relaxed));
        server.order(AdminCommand::Create(name.clone())).unwrap_or_else(|error| {
            panic!("no fresh database on the {} server of the tests: {error}", server.product.name);
        });
        let options = server.options.clone().database(&name);
        let pool = pool(server.named(&options, "pool"), 10);
        let view = View::innodb(
            connect(server.named(&options, "view"), "view").await,
            server.product.mariadb,
            &server.refreshed,
        );
        let url = with_database(&server.url, &name);
        let db = Self { url, name, options, pool, view, server, private };
        if !uses_routines(server.product.mariadb) {
            db.use_routines(false).await;
        }
        db
    }

    /// The server's version, such as `[8, 4, 2]`.
    pub async fn version(&self) -> [u32; 3] {
        let version = self.text("SELECT VERSION()").await.unwrap_or_default();
        let mut parts = version.split(['.', '-']).map_while(|part| part.parse().ok());
        std::array::from_fn(|_| parts.next().expect("a version has three numbers"))
    }

    /// The name of the database, which is its schema too.
    pub fn name(&self) -> &str {
        &self.name
    }
}

impl TestDb for InnoDb {
    type Db = MySql;

    const NAME: &'static str = "mysql";
    const EXPIRED: &'static str = "0";
    const UNEXPIRED: &'static str = "9e15";
    const PID: &'static str = "SELECT connection_id()";
    const ACQUIRE: &'static str = "SET owner_token";
    const COMMIT: &'static str = "fence_commit_";

    async fn another(&self) -> Self {
        Self::on(self.server, self.private.clone()).await
    }

    /// fence neither creates nor calls routines if the first of their names is taken.
    async fn use_routines(&self, is_on: bool) {
        self.sql("DROP PROCEDURE IF EXISTS fence_start_v1").await;
        if !is_on {
            self.sql("CREATE PROCEDURE fence_start_v1() DO 0").await;
        }
    }

    fn is_mariadb(&self) -> bool {
        self.server.product.mariadb
    }

    fn url(&self) -> &str {
        &self.url
    }

    fn options(&self, who: &str) -> MySqlConnectOptions {
        self.server.named(&self.options, who)
    }

    fn pool(&self) -> &Pool<MySql> {
        &self.pool
    }

    fn pool_as(&self, who: &str, size: u32) -> Pool<MySql> {
        pool(self.options(who), size)
    }

    async fn connect(&self, who: &str) -> MySqlConnection {
        connect(self.options(who), who).await
    }

    async fn run(connection: &mut MySqlConnection, sql: &str) -> Answer {
        stepper::run_mysql(connection, sql).await
    }

    async fn read(answers: Answers<'_, MySql>) -> Answer {
        stepper::read_mysql(answers).await
    }

    async fn session(&self, who: &str) -> Session {
        Session::mysql(who, self.connect(who).await, self.view.clone()).await
    }

    fn view(&self) -> &View {
        &self.view
    }

    async fn try_sql(&self, sql: impl AsRef<str> + Send) -> Answer {
        self.view.run(sql.as_ref()).await
    }

    /// In hexadecimal, because a backslash in a MySQL string is an escape character.
    fn literal(text: &str) -> String {
        format!("X'{}'", text.bytes().map(|byte| format!("{byte:02x}")).collect::<String>())
    }

    /// By PRIMARY, because an open fenced transaction locks the table's other key.
    async fn expire(&self, lease: &str) -> bool {
        let lease = Self::literal(lease);
        let sql = format!(
            "UPDATE fenced_job_leases FORCE INDEX (PRIMARY) SET leased_until = 0 \
             WHERE lease_name = {lease}"
        );
        self.sql(sql).await.rows == 1
    }
}

impl Drop for InnoDb {
    fn drop(&mut self) {
        // If this fails, the next test binary drops the database.
        _ = self.server.order(AdminCommand::Drop(self.name.clone()));
    }
}

/// Each test calls the stored procedures on one of the two servers, and sends their statements on
/// the other. Its name decides which, unless `FENCE_TEST_ROUTINES` is `on` or `off`.
fn uses_routines(is_mariadb: bool) -> bool {
    match std::env::var("FENCE_TEST_ROUTINES").as_deref() {
        Ok("on") => true,
        Ok("off") => false,
        Ok(other) => panic!("FENCE_TEST_ROUTINES is `on` or `off`, not {other:?}"),
        Err(_) => {
            let name = std::thread::current().name().unwrap_or_default().to_owned();
            let name = name.replace("mariadb", "mysql");
            // A benchmark runs on the main thread.
            name == "main" || (name.bytes().map(u32::from).sum::<u32>() % 2 == 0) == is_mariadb
        }
    }
}

fn pool(options: MySqlConnectOptions, size: u32) -> MySqlPool {
    MySqlPoolOptions::new()
        .max_connections(size)
        .acquire_timeout(Duration::from_secs(20))
        .connect_lazy_with(options)
}

async fn connect(options: MySqlConnectOptions, who: &str) -> MySqlConnection {
    stepper::within(&format!("connect as {who}"), options.connect())
        .await
        .unwrap_or_else(|error| panic!("cannot connect to MySQL or MariaDB as {who}: {error}"))
}

/// The server of this test binary. Databases and users are made on a thread of its own, because the
/// runtimes of the tests come and go and a connection belongs to one of them.
struct Server {
    product: &'static Product,
    url: String,
    options: MySqlConnectOptions,
    orders: UnboundedSender<(AdminCommand, mpsc::Sender<Result<(), String>>)>,
    users: Mutex<HashSet<String>>,
    password: String,
    refreshed: tokio::sync::Mutex<Option<Instant>>,
}

enum AdminCommand {
    Create(String),
    Drop(String),
    User(String, String),
    Stop,
}

impl Server {
    fn order(&self, order: AdminCommand) -> Result<(), String> {
        let (done, answer) = mpsc::channel();
        self.orders
            .send((order, done))
            .map_err(|_| "the thread that makes databases has ended".to_owned())?;
        answer.recv_timeout(Duration::from_secs(60)).unwrap_or_else(|error| Err(error.to_string()))
    }

    /// The options with a user for `who`, who is created when first asked for.
    fn named(&self, options: &MySqlConnectOptions, who: &str) -> MySqlConnectOptions {
        let user = format!("{}{who}", user_prefix(run_id()));
        let mut users = self.users.lock().unwrap_or_else(|poisoned| poisoned.into_inner());
        if !users.contains(&user) {
            self.order(AdminCommand::User(user.clone(), self.password.clone())).unwrap_or_else(
                |error| panic!("no user {user:?} on the server of the tests: {error}"),
            );
            users.insert(user.clone());
        }
        options.clone().username(&user).password(&self.password)
    }
}

/// The prefix of a test run's users, by which a later test binary can tell which run made them.
fn user_prefix(run: u32) -> String {
    format!("ft{run:08x}:")
}

/// The server, started by the first test that asks, or why there is none.
fn server(product: &'static Product) -> Result<&'static Server, &'static str> {
    let url = || std::env::var(product.url).ok().filter(|_| !is_kept()).unwrap_or_default();
    product.server.get_or_init(|| start(product, url(), &[])).as_ref().map_err(String::as_str)
}

/// The variable and the URL of MySQL.
pub(super) fn start_mysql() -> Result<(&'static str, String), String> {
    server(&MYSQL).map(|server| (MYSQL.url, server.url.clone())).map_err(str::to_owned)
}

/// The variable and the URL of MariaDB.
pub(super) fn start_mariadb() -> Result<(&'static str, String), String> {
    server(&MARIADB).map(|server| (MARIADB.url, server.url.clone())).map_err(str::to_owned)
}

/// The server of this URL; where there is none, one in a container.
fn start(
    product: &'static Product,
    url: String,
    options: &'static [&'static str],
) -> Result<Server, String> {
    let (ready, started) = mpsc::channel();
    std::thread::Builder::new()
        .name(format!("{} of the tests", product.name))
        .spawn(move || super::block_on(serve(product, url, options, ready)))
        .map_err(|error| error.to_string())?;
    started.recv().expect("the thread that starts the server does not panic")
}

async fn serve(
    product: &'static Product,
    url: String,
    options: &'static [&'static str],
    ready: mpsc::Sender<Result<Server, String>>,
) {
    let start = async {
        let (url, running) = if url.is_empty() {
            let (url, running) = in_container(product, options).await?;
            (url, Some(running))
        } else {
            (url, None)
        };
        let opened = administer(product, &url).await;
        let (options, admin) = opened.map_err(|error| format!("{}: {error}", product.url))?;
        Ok((url, options, admin, running))
    };
    // `_running` lives as long as this thread: until `Stop`, or the end of the process.
    let (url, options, connection, _running) = match start.await {
        Ok(up) => up,
        Err(none) => {
            _ = ready.send(Err(none));
            return;
        }
    };
    let (orders, taken) = unbounded_channel();
    // Some servers require upper and lower case, digits and symbols in a password.
    let password = format!("Fence-{:08x}", run_id());
    let users = Mutex::default();
    _ = ready.send(Ok(Server {
        product,
        url,
        options: options.clone(),
        orders,
        users,
        password,
        refreshed: None.into(),
    }));
    Admin { options, connection, orders: taken, mariadb: product.mariadb }.work().await;
}

async fn in_container(
    product: &Product,
    options: &[&'static str],
) -> Result<(String, Running), String> {
    let password = format!("{:08x}", run_id());
    let running = container::start(Recipe {
        image: product.image,
        variable: product.variable,
        port: 3306,
        // The official images start the server twice, the first time without a port.
        ready: |port| format!("port: {port}"),
        listen: |port| vec!["--bind-address=127.0.0.1".into(), format!("--port={port}")],
        data: "/var/lib/mysql",
        env: vec![("MYSQL_ROOT_PASSWORD", password.clone())],
        command: [product.command, options].concat(),
        durable: &["--innodb-flush-log-at-trx-commit=2"],
    })
    .await?;
    Ok((format!("mysql://root:{password}@127.0.0.1:{}/mysql", running.port), running))
}
