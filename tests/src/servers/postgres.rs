//! PostgreSQL: a database per test on the server of `FENCE_TEST_POSTGRES_URL` or in a container.

mod admin;

use std::{
    sync::{
        OnceLock,
        atomic::{AtomicU32, Ordering},
        mpsc,
    },
    time::Duration,
};

use sqlx::{
    ConnectOptions, PgConnection, PgPool, Pool, Postgres,
    postgres::{PgConnectOptions, PgPoolOptions},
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

const URL: &str = "FENCE_TEST_POSTGRES_URL";
const WHAT_TO_DO: &str =
    "start Docker, or set FENCE_TEST_POSTGRES_URL to a server where databases may be created";

/// A PostgreSQL database of one test.
pub struct PostgresDb {
    name: String,
    url: String,
    options: PgConnectOptions,
    /// The port of the PgBouncer through which pools and fences connect.
    pooler: Option<u16>,
    pool: PgPool,
    view: View,
}

impl PostgresDb {
    /// A fresh database.
    ///
    /// # Panics
    /// If the server cannot be started.
    pub async fn open() -> Self {
        let server = server().unwrap_or_else(|why| {
            panic!("no PostgreSQL server: {why}. To run this test, {WHAT_TO_DO}")
        });
        static NEXT: AtomicU32 = AtomicU32::new(1);
        let name = format!("{}{}", prefix(run_id()), NEXT.fetch_add(1, Ordering::Relaxed));
        server.order(AdminCommand::Create(name.clone())).unwrap_or_else(|error| {
            panic!(
                "no fresh database on the PostgreSQL server of the tests: {error} (the role \
                 needs CREATEDB)"
            )
        });
        let options = server.options.clone().database(&name);
        let pool = pool(&options, "pool", 10);
        let view = View::postgres(connect(&options, "view").await);
        Self { url: with_database(&server.url, &name), name, options, pooler: None, pool, view }
    }

    pub(super) fn behind(mut self, port: u16) -> Self {
        self.pooler = Some(port);
        self.url =
            format!("postgres://{}@127.0.0.1:{port}/{}", self.options.get_username(), self.name);
        self.pool = self.pool_as("pool", 10);
        self
    }

    /// As [`options`](TestDb::options), but never through PgBouncer.
    pub fn direct(&self, who: &str) -> PgConnectOptions {
        self.options.clone().application_name(who)
    }

    /// Gives new sessions the isolation level of the tests' fences, which a guard requires.
    pub async fn default_to_the_fences_level(&self) {
        if super::isolation() == fence_runtime::Isolation::RepeatableRead {
            let setting = "default_transaction_isolation = 'repeatable read'";
            self.sql(format!("ALTER DATABASE {} SET {setting}", self.name)).await;
        }
    }

    /// The server's major version.
    pub async fn version(&self) -> i64 {
        self.int("SHOW server_version_num").await / 10_000
    }
}

impl TestDb for PostgresDb {
    type Db = Postgres;

    const NAME: &'static str = "postgres";
    const EXPIRED: &'static str = "'epoch'";
    const UNEXPIRED: &'static str = "'2255-01-01'";
    const PID: &'static str = "SELECT pg_backend_pid()";
    const ACQUIRE: &'static str = "EXECUTE fence_acquire(";
    const COMMIT: &'static str = "SAVEPOINT fence_proof";

    async fn another(&self) -> Self {
        Self::open().await
    }

    fn url(&self) -> &str {
        &self.url
    }

    fn options(&self, who: &str) -> PgConnectOptions {
        let direct = self.direct(who);
        self.pooler.into_iter().fold(direct, |options, port| options.host("127.0.0.1").port(port))
    }

    fn is_pooled(&self) -> bool {
        self.pooler.is_some()
    }

    fn pool(&self) -> &Pool<Postgres> {
        &self.pool
    }

    fn pool_as(&self, who: &str, size: u32) -> Pool<Postgres> {
        pool(&self.options(who), who, size)
    }

    async fn connect(&self, who: &str) -> PgConnection {
        connect(&self.options, who).await
    }

    async fn run(connection: &mut PgConnection, sql: &str) -> Answer {
        stepper::run_postgres(connection, sql).await
    }

    async fn read(answers: Answers<'_, Postgres>) -> Answer {
        stepper::read_postgres(answers).await
    }

    async fn session(&self, who: &str) -> Session {
        Session::postgres(who, self.connect(who).await, self.view.clone()).await
    }

    fn view(&self) -> &View {
        &self.view
    }

    async fn try_sql(&self, sql: impl AsRef<str> + Send) -> Answer {
        self.view.run(sql.as_ref()).await
    }
}

impl Drop for PostgresDb {
    fn drop(&mut self) {
        if let Ok(server) = server() {
            // If this fails, the next test binary drops the database.
            _ = server.order(AdminCommand::Drop(self.name.clone()));
        }
    }
}

pub(super) fn pool(options: &PgConnectOptions, who: &str, size: u32) -> PgPool {
    PgPoolOptions::new()
        .max_connections(size)
        .acquire_timeout(Duration::from_secs(20))
        .connect_lazy_with(options.clone().application_name(who))
}

async fn connect(options: &PgConnectOptions, who: &str) -> PgConnection {
    let options = options.clone().application_name(who);
    stepper::within(&format!("connect as {who}"), options.connect())
        .await
        .unwrap_or_else(|error| panic!("cannot connect to PostgreSQL as {who}: {error}"))
}

/// The server of this test binary. Databases are made and dropped on a thread of its own, because
/// the runtimes of the tests come and go and a connection belongs to one of them.
struct Server {
    url: String,
    options: PgConnectOptions,
    orders: UnboundedSender<(AdminCommand, mpsc::Sender<Result<(), String>>)>,
}

enum AdminCommand {
    Create(String),
    Drop(String),
}

impl Server {
    fn order(&self, order: AdminCommand) -> Result<(), String> {
        let (done, answer) = mpsc::channel();
        self.orders
            .send((order, done))
            .map_err(|_| "the thread that makes databases has ended".to_owned())?;
        answer.recv().unwrap_or_else(|error| Err(error.to_string()))
    }
}

/// The server, started by the first test that asks, or why there is none.
fn server() -> Result<&'static Server, &'static str> {
    static SERVER: OnceLock<Result<Server, String>> = OnceLock::new();
    let server = SERVER.get_or_init(|| {
        let (ready, started) = mpsc::channel();
        std::thread::Builder::new()
            .name("postgres of the tests".into())
            .spawn(move || super::block_on(serve(ready)))
            .map_err(|error| error.to_string())?;
        started.recv().expect("the thread that starts PostgreSQL does not panic")
    });
    server.as_ref().map_err(String::as_str)
}

/// The server's variable and URL.
pub(super) fn start() -> Result<(&'static str, String), String> {
    server().map(|server| (URL, server.url.clone())).map_err(str::to_owned)
}

async fn serve(ready: mpsc::Sender<Result<Server, String>>) {
    let start = async {
        let (name, url, running) = match std::env::var(URL) {
            Ok(url) if !url.is_empty() && !is_kept() => (URL, url, None),
            _ => {
                let (url, running) = in_container().await?;
                ("the PostgreSQL container", url, Some(running))
            }
        };
        let (options, mut admin) =
            administer(&url).await.map_err(|error| format!("{name}: {error}"))?;
        if running.is_some() {
            // The server hashes the password for each connection, 4,096 times by default. Before
            // PostgreSQL 16 the setting does not exist, and this fails without harm.
            let cheap = format!(
                "SET scram_iterations = 1; ALTER ROLE postgres PASSWORD '{:08x}'; \
                 ALTER ROLE postgres SET scram_iterations = 1",
                run_id()
            );
            _ = stepper::run_postgres(&mut admin, &cheap).await;
        }
        Ok((url, options, admin, running))
    };
    // `_running` lives as long as this thread, that is, as long as the process.
    let (url, options, connection, _running) = match start.await {
        Ok(up) => up,
        Err(none) => {
            _ = ready.send(Err(none));
            return;
        }
    };
    let (orders, taken) = unbounded_channel();
    _ = ready.send(Ok(Server { url, options: options.clone(), orders }));
    Admin { options, connection, orders: taken }.work().await;
}

async fn in_container() -> Result<(String, Running), String> {
    let password = format!("{:08x}", run_id());
    let running = container::start(Recipe {
        image: "postgres:18",
        variable: "FENCE_TEST_POSTGRES_IMAGE",
        port: 5432,
        listen: |port| {
            vec![
                "-c".into(),
                "listen_addresses=127.0.0.1".into(),
                "-c".into(),
                format!("port={port}"),
            ]
        },
        ready: |_| "ready to accept connections".into(),
        data: "/var/lib/postgresql",
        // Passwords in clear text, on the loopback: the client's half of SCRAM takes 50 ms a
        // connection in an unoptimised build.
        env: vec![
            ("POSTGRES_PASSWORD", password.clone()),
            ("POSTGRES_HOST_AUTH_METHOD", "password".into()),
        ],
        // No data has to survive a crash. Many connections, because several tests at once have 32
        // contenders each.
        command: vec![
            "postgres",
            "-c",
            "fsync=off",
            "-c",
            "synchronous_commit=off",
            "-c",
            "max_connections=600",
        ],
        durable: &["-c", "synchronous_commit=on"],
    })
    .await?;
    Ok((format!("postgres://postgres:{password}@127.0.0.1:{}/postgres", running.port), running))
}

fn prefix(run: u32) -> String {
    format!("fence_test_{run:08x}_")
}
