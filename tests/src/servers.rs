//! Fresh databases for tests.
//!
//! Where a database comes from, in this order:
//! 1. `FENCE_TEST_POSTGRES_URL`, `FENCE_TEST_MYSQL_URL`, `FENCE_TEST_MARIADB_URL`, if set: every
//!    test gets a new database on that server, dropped when the test ends (or, after a kill, when
//!    the next test binary starts);
//! 2. a container of `postgres:18`, `mysql:8.4`, `mariadb:11.8` (or `FENCE_TEST_POSTGRES_IMAGE` and
//!    so on), one per test binary, which is gone whatever way the binary ends.
//!
//! A test fails if its server cannot be started. So a test that needs a server, or a program such
//! as PgBouncer or Chromium, is compiled only with the feature `servers`. SQLite needs nothing: it
//! is a file in a temporary directory.
//!
//! A database here is a type that implements [`TestDb`]; another one needs a file beside
//! `postgres.rs` and a line in [`conformance!`](crate::conformance).

mod container;
mod machine;
mod mysql;
mod pgbouncer;
mod postgres;
mod sqlite;
mod standby;

use std::{
    future::Future,
    hash::{BuildHasher, RandomState},
    panic::{AssertUnwindSafe, resume_unwind},
    sync::OnceLock,
    time::Duration,
};

use fence_runtime::{Backend, Fence, FenceBuilder, Isolation};
use futures_util::{FutureExt, future::LocalBoxFuture};
use sqlx::{Connection, Database, Pool};

pub use self::{
    machine::{Machine, keep_data},
    mysql::{InnoDb, MariaDb, MySqlDb},
    pgbouncer::PooledDb,
    postgres::PostgresDb,
    sqlite::{SqliteDb, SqliteFile, SqliteRollbackDb},
    standby::{Cluster, Node},
};
use crate::{
    stepper::{Answer, Answers, Done, Session, View},
    witness,
};

/// The options by which a connection of this database is made.
pub type ConnectOptionsOf<DB> = <<DB as Database>::Connection as Connection>::Options;

/// The database of a single test, dropped with the value.
///
/// Generic test bodies are compiled once for each implementation, so the variants of a driver
/// (MySQL and MariaDB, the journal modes of SQLite) share one.
pub trait TestDb: Sized + Send + Sync + 'static {
    /// The database, as sqlx and fence know it.
    type Db: Backend<Connection: sqlx::migrate::Migrate>;

    /// The driver: `postgres`, `sqlite`, or `mysql` for both MySQL and MariaDB.
    const NAME: &'static str;
    /// A value of `leased_until`, in SQL, that is in the past by every clock.
    const EXPIRED: &'static str;
    /// A value of `leased_until`, in SQL, that is in the future by every clock.
    const UNEXPIRED: &'static str;
    /// SQL that returns a connection's number in the server's views.
    const PID: &'static str;
    /// A part of the request by which fence acquires a lease, and of no other.
    const ACQUIRE: &'static str;
    /// A part of the request by which fence commits a fenced transaction, and of no other.
    const COMMIT: &'static str;

    /// A second fresh database on the same server, or in the same journal mode.
    fn another(&self) -> impl Future<Output = Self> + Send;

    /// Decides whether the fences that are built afterwards call stored procedures. A test that
    /// rewrites fence's statements must turn them off.
    fn use_routines(&self, _is_on: bool) -> impl Future<Output = ()> + Send {
        async {}
    }

    /// Whether the server is MariaDB.
    fn is_mariadb(&self) -> bool {
        false
    }

    /// Whether pools and fences go through PgBouncer.
    fn is_pooled(&self) -> bool {
        false
    }

    /// As [`NAME`](Self::NAME), but `mariadb` on MariaDB.
    fn product(&self) -> &'static str {
        if self.is_mariadb() { "mariadb" } else { Self::NAME }
    }

    /// The URL of this database, for another process.
    fn url(&self) -> &str;

    /// Connect options whose connections the server's views show as `who`.
    fn options(&self, who: &str) -> ConnectOptionsOf<Self::Db>;

    /// This test's pool. It belongs to the runtime of the test: never use it on another one.
    fn pool(&self) -> &Pool<Self::Db>;

    /// Another pool of at most `size` connections, whose connections the server's views show as
    /// `who`.
    fn pool_as(&self, who: &str, size: u32) -> Pool<Self::Db>;

    /// A fence over this pool, with the tables in place once it is built.
    fn builder(&self, pool: Pool<Self::Db>) -> FenceBuilder<Self::Db> {
        self.verifier(pool).migrate()
    }

    /// A fence over this pool that does not migrate.
    fn verifier(&self, pool: Pool<Self::Db>) -> FenceBuilder<Self::Db> {
        let builder = Fence::builder(pool).isolation(isolation());
        if self.is_pooled() { builder.transaction_pooler() } else { builder }
    }

    /// A connection of its own, outside every pool.
    fn connect(&self, who: &str)
    -> impl Future<Output = <Self::Db as Database>::Connection> + Send;

    /// Runs SQL (one statement or more, no parameters) as it stands.
    fn run(
        connection: &mut <Self::Db as Database>::Connection,
        sql: &str,
    ) -> impl Future<Output = Answer> + Send;

    /// Reads what an executor answers to several statements, whatever their types.
    fn read(answers: Answers<'_, Self::Db>) -> impl Future<Output = Answer> + Send;

    /// A connection that takes one statement after the other, see [`stepper`](crate::stepper).
    fn session(&self, who: &str) -> impl Future<Output = Session> + Send;

    /// What the server says about who waits for whom.
    fn view(&self) -> &View;

    /// Runs SQL on the test's own observing connection, in autocommit.
    fn try_sql(&self, sql: impl AsRef<str> + Send) -> impl Future<Output = Answer> + Send;

    /// As [`try_sql`](Self::try_sql), for SQL that must not fail.
    fn sql(&self, sql: impl AsRef<str> + Send) -> impl Future<Output = Done> + Send {
        async move {
            let sql = sql.as_ref();
            self.try_sql(sql)
                .await
                .unwrap_or_else(|refused| panic!("{}: {sql}: {refused}", self.product()))
        }
    }

    /// The one number that the SQL asks for.
    fn int(&self, sql: impl AsRef<str> + Send) -> impl Future<Output = i64> + Send {
        async move { self.sql(sql).await.int() }
    }

    /// The one text that the SQL asks for; `None` for NULL.
    fn text(&self, sql: impl AsRef<str> + Send) -> impl Future<Output = Option<String>> + Send {
        async move { self.sql(sql).await.text() }
    }

    /// A fence over this test's pool, with the tables in place.
    fn fence(&self) -> impl Future<Output = Fence<Self::Db>> + Send {
        build(self.builder(self.pool().clone()))
    }

    /// A fence over a pool of its own: another worker of the same service. The server's views show
    /// its connections as `who`, its keeper's as `who keeper`.
    fn fence_as(&self, who: &str) -> impl Future<Output = Fence<Self::Db>> + Send {
        let keeper = self.options(&format!("{who} keeper"));
        build(
            self.builder(self.pool_as(who, 10))
                .fenced_connections(10)
                .keeper_options(keeper)
                .holder(who),
        )
    }

    /// A string literal in SQL.
    fn literal(text: &str) -> String {
        format!("'{}'", text.replace('\'', "''"))
    }

    /// Ends the term of a lease as the database sees it, without waiting for its TTL. True if there
    /// was such a row.
    fn expire(&self, lease: &str) -> impl Future<Output = bool> + Send {
        let sql = format!(
            "UPDATE fenced_job_leases SET leased_until = {} WHERE lease_name = {}",
            Self::EXPIRED,
            Self::literal(lease)
        );
        async move { self.sql(sql).await.rows == 1 }
    }

    /// The fencing token in the lease's row.
    fn fence_token(&self, lease: &str) -> impl Future<Output = i64> + Send {
        let sql = format!(
            "SELECT fence_token FROM fenced_job_leases WHERE lease_name = {}",
            Self::literal(lease)
        );
        async move { self.int(sql).await }
    }
}

/// The isolation level of the tests' fences: READ COMMITTED, unless `FENCE_TEST_ISOLATION` is set.
pub fn isolation() -> Isolation {
    match std::env::var("FENCE_TEST_ISOLATION").as_deref() {
        Ok("read-committed") | Err(_) => Isolation::ReadCommitted,
        Ok("repeatable-read") => Isolation::RepeatableRead,
        Ok(other) => {
            panic!("FENCE_TEST_ISOLATION is `read-committed` or `repeatable-read`, not {other:?}")
        }
    }
}

async fn build<DB: Backend>(builder: FenceBuilder<DB>) -> Fence<DB> {
    builder.build().await.unwrap_or_else(|error| panic!("no fence: {error}"))
}

/// A fresh PostgreSQL database.
pub async fn postgres() -> PostgresDb {
    PostgresDb::open().await
}

/// A fresh SQLite file in WAL mode.
pub async fn sqlite() -> SqliteDb {
    SqliteDb::open().await
}

/// Starts a container of each server that has no URL yet, to run as long as this process. Returns,
/// for each server, the variable by which tests find it, and its URL.
///
/// # Errors
/// Why a server could not be started.
pub fn start_all() -> Result<Vec<(&'static str, String)>, String> {
    std::thread::scope(|scope| {
        let starting = [postgres::start, mysql::start_mysql, mysql::start_mariadb]
            .map(|start| scope.spawn(start));
        starting.map(|thread| thread.join().expect("no panic")).into_iter().collect()
    })
}

/// Tells this process's databases and containers from those of others.
fn run_id() -> u32 {
    static RUN: OnceLock<u32> = OnceLock::new();
    // The standard library's only source of randomness.
    *RUN.get_or_init(|| RandomState::new().hash_one(std::process::id()) as u32 & 0x7fff_ffff)
}

/// Sixteen tests with several replicas each need about 600 files and sockets. macOS allows 256 to a
/// process that does not ask for more.
fn raise_file_limit() {
    rlimit::increase_nofile_limit(10_240).expect("the limit of open files can be raised");
}

/// A test that takes longer than this hangs. The slowest ones need up to a minute of CPU time, and
/// may share two cores with 15 others and a build. Long runs by hand get more for each round.
fn test_limit() -> Duration {
    Duration::from_secs(900 + 2 * crate::rounds())
}

/// Opens the database and runs a test body on it, on a runtime of its own. What
/// [`conformance!`](crate::conformance) expands to.
///
/// The body runs more than once only if it needs [real time](crate::witness) and did not get it.
pub fn on<D: TestDb, F: Future<Output = ()>>(open: impl AsyncFn() -> D, body: impl Fn(D) -> F) {
    block_on(rounds_on(&|| Box::pin(open()), &|db| Box::pin(body(db))));
}

/// The futures are boxed so that this function is not compiled again for each test.
async fn rounds_on<'t, D: TestDb>(
    open: &dyn Fn() -> LocalBoxFuture<'t, D>,
    body: &dyn Fn(D) -> LocalBoxFuture<'t, ()>,
) {
    for round in 1.. {
        let db = open().await;
        let view = db.view().clone();
        let test =
            AssertUnwindSafe(tokio::time::timeout(test_limit(), body(db))).catch_unwind().await;
        let witness = witness::take();
        match test {
            Ok(Ok(())) => return,
            Ok(Err(_)) => {
                panic!("the test did not end within {:?}\n{}", test_limit(), view.describe().await)
            }
            Err(_)
                if round < witness::ROUNDS
                    && witness.is_some_and(|witness| witness.excuses(round)) => {}
            Err(panic) => resume_unwind(panic),
        }
    }
}

/// Runs generic test bodies, `async fn name<D: TestDb>(db: D)`, on every database: the tests are
/// called `postgres::name`, `sqlite::name` (WAL), `sqlite_rollback::name` (rollback journal),
/// `mysql::name` and `mariadb::name`. Those on a server exist only with the feature `servers`.
///
/// ```ignore
/// conformance! {
///     /// Attributes and doc comments are kept.
///     a_stale_release_is_refused,
///     #[ignore = "slow"]
///     ten_thousand_cycles,
/// }
/// async fn a_stale_release_is_refused<D: TestDb>(db: D) {}
/// ```
///
/// `conformance! { on postgres, sqlite: name, … }` runs them only on the databases that it names.
/// Use the macro once per module: it creates modules itself.
///
/// A test that sends SQL runs on `postgres, sqlite, mysql, mariadb`. Leave a database out only if
/// it lacks what the test is about: SQLite, for example, has no network connection to cut. Add
/// `sqlite_rollback` where a reader meets a writer.
#[macro_export]
macro_rules! conformance {
    (on $($database:ident),+ : $($(#[$meta:meta])* $test:ident),+ $(,)?) => {
        $crate::conformance! { @each ($($database),+) ($($(#[$meta])* $test),+) }
    };
    (@each ($($database:ident),+) $tests:tt) => {
        $($crate::conformance! { @on $database $tests })+
    };
    (@on postgres $tests:tt) => {
        #[cfg(feature = "servers")]
        $crate::conformance! { @module postgres PostgresDb $tests }
    };
    (@on sqlite $tests:tt) => { $crate::conformance! { @module sqlite SqliteDb $tests } };
    (@on sqlite_rollback $tests:tt) => {
        $crate::conformance! { @module sqlite_rollback SqliteRollbackDb $tests }
    };
    (@on mysql $tests:tt) => {
        #[cfg(feature = "servers")]
        $crate::conformance! { @module mysql MySqlDb $tests }
    };
    (@on mariadb $tests:tt) => {
        #[cfg(feature = "servers")]
        $crate::conformance! { @module mariadb MariaDb $tests }
    };
    (@on pgbouncer $tests:tt) => {
        #[cfg(feature = "servers")]
        $crate::conformance! { @module pgbouncer PooledDb $tests }
    };
    (@module $module:ident $db:ident ($($(#[$meta:meta])* $test:ident),+)) => {
        mod $module {
            $(
                $(#[$meta])*
                #[test]
                fn $test() {
                    $crate::servers::on($crate::servers::$db::open, super::$test);
                }
            )+
        }
    };
    ($($(#[$meta:meta])* $test:ident),+ $(,)?) => {
        $crate::conformance! {
            @each (postgres, sqlite, sqlite_rollback, mysql, mariadb) ($($(#[$meta])* $test),+)
        }
    };
}

/// The URL with another database.
pub fn with_database(url: &str, name: &str) -> String {
    let (url, query) = url.split_once('?').map_or((url, None), |(url, query)| (url, Some(query)));
    let authority = url.find("://").map_or(0, |at| at + 3);
    let end = url[authority..].find('/').map_or(url.len(), |at| authority + at);
    let query = query.map(|query| format!("?{query}")).unwrap_or_default();
    format!("{}/{name}{query}", &url[..end])
}

/// A runtime of two workers for one test: what a test spawns runs beside it, as in a service.
pub fn block_on<T>(test: impl Future<Output = T>) -> T {
    raise_file_limit();
    tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .expect("a tokio runtime")
        .block_on(test)
}
