//! Databases that cannot be reached, or not with the options that were given.

use std::time::{Duration, Instant};

use fence_runtime::{ErrorKind, Fence};
use fence_tests::{
    conformance,
    log::release_after,
    proxy::{Mode, Proxy, Route},
    servers::{ConnectOptionsOf, InnoDb, MariaDb, PostgresDb, SqliteFile, TestDb},
};
use sqlx::{
    pool::PoolOptions,
    postgres::{PgConnectOptions, PgPoolOptions},
    sqlite::{SqliteConnectOptions, SqlitePoolOptions},
};
use tokio::net::TcpListener;

use crate::schema::setup::{builder, nothing_is_left, works};

conformance! { on postgres:
    a_keeper_that_cannot_connect,
    a_keeper_in_a_database_without_the_table,
    a_role_that_does_not_exist,
    a_database_that_does_not_exist,
}

mod everywhere {
    fence_tests::conformance! { a_pool_that_is_closed }
    use super::a_pool_that_is_closed;
}

mod elsewhere {
    fence_tests::conformance! { on postgres, sqlite, sqlite_rollback: a_keeper_in_another_database }
    use super::a_keeper_in_another_database;
}

mod on_mysql {
    fence_tests::conformance! { on mysql: a_keeper_on_another_server }
    use super::a_keeper_on_another_server;
}

mod on_a_server {
    fence_tests::conformance! { on postgres, mysql, mariadb: a_server_that_falls_silent }
    use super::a_server_that_falls_silent;
}

mod of_a_file {
    fence_tests::conformance! { on sqlite, sqlite_rollback:
        a_file_that_is_not_there,
        a_file_that_is_no_database,
        a_file_that_may_only_be_read,
        a_file_that_somebody_writes_to_meanwhile,
    }
    use super::{
        a_file_that_is_no_database, a_file_that_is_not_there, a_file_that_may_only_be_read,
        a_file_that_somebody_writes_to_meanwhile,
    };
}

const SOON: Duration = Duration::from_millis(300);

fn at(port: u16) -> PgConnectOptions {
    PgConnectOptions::new_without_pgpass()
        .host("127.0.0.1")
        .port(port)
        .username("nobody")
        .database("nothing")
}

#[tokio::test]
async fn postgres_a_port_that_never_answers() {
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = silent.local_addr().unwrap().port();
    let taken = tokio::spawn(async move {
        let mut taken = Vec::new();
        loop {
            taken.push(silent.accept().await);
        }
    });
    let pool = PgPoolOptions::new().acquire_timeout(SOON).connect_lazy_with(at(port));
    let started = Instant::now();
    let error = Fence::builder(pool).build().await.unwrap_err();
    assert!(started.elapsed() >= SOON && started.elapsed() < 20 * SOON, "{:?}", started.elapsed());
    assert_eq!(error.kind(), ErrorKind::Database);
    assert!(error.to_string().contains("no response within 300ms"), "{error}");
    taken.abort();
}

async fn a_keeper_that_cannot_connect(db: PostgresDb) {
    let free = TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap().port();
    let pool = PgPoolOptions::new().acquire_timeout(Duration::from_secs(4));
    let builder = Fence::builder(pool.connect_lazy_with(db.options("setup pool")));
    let error = builder.keeper_options(at(free)).migrate().build().await.unwrap_err();
    assert!(
        error.kind() == ErrorKind::Database && error.to_string().contains("with `keeper_options`"),
        "{error}"
    );
    nothing_is_left(&db, "a keeper that cannot connect").await;
}

async fn a_keeper_in_a_database_without_the_table(db: PostgresDb) {
    let other = PostgresDb::open().await;
    a_keeper_is_refused_there(&db, &other).await;
}

/// The other database has the same tables, but the keeper would find nothing to renew there.
async fn a_keeper_in_another_database<D: TestDb>(db: D) {
    let other = db.another().await;
    drop(builder(&other).migrate().build().await.unwrap());
    a_keeper_is_refused_there(&db, &other).await;
}

/// On MySQL every statement names the database, so the keeper may have another current one. Only
/// the server must be the same.
async fn a_keeper_on_another_server(db: InnoDb) {
    let (beside, other) = (db.another().await, MariaDb::open().await);
    let fence = builder(&db)
        .keeper_options(beside.options("setup keeper"))
        .migrate()
        .build()
        .await
        .unwrap();
    works(&fence, "a keeper with another current database").await;
    drop(fence);
    drop(builder(&other).migrate().build().await.unwrap());
    a_keeper_is_refused_there(&db, &other).await;
}

async fn a_keeper_is_refused_there<D: TestDb, O: TestDb<Db = D::Db>>(db: &D, other: &O) {
    let error = builder(db)
        .keeper_options(other.options("setup keeper"))
        .migrate()
        .build()
        .await
        .unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Config, "{error}");
    let text = error.to_string();
    assert!(
        text.contains("`keeper_options`") && text.contains("another database than the pool's"),
        "{text}"
    );
    nothing_is_left(db, "a keeper elsewhere").await;
    nothing_is_left(other, "a keeper elsewhere").await;
}

async fn a_pool_that_is_closed<D: TestDb>(db: D) {
    let pool = db.pool_as("setup pool", 1);
    pool.close().await;
    let error = fence_tests::builder(pool).migrate().build().await.unwrap_err();
    assert!(
        error.kind() == ErrorKind::Config && error.to_string().contains("the pool is closed"),
        "{error}"
    );
}

async fn a_role_that_does_not_exist(db: PostgresDb) {
    let pool =
        PgPoolOptions::new().connect_lazy_with(db.options("setup pool").username("fence_nobody"));
    let error = Fence::builder(pool).build().await.unwrap_err();
    assert!(
        error.kind() == ErrorKind::Database && error.to_string().contains("fence_nobody"),
        "{error}"
    );
    nothing_is_left(&db, "nobody").await;
}

async fn a_database_that_does_not_exist(db: PostgresDb) {
    let pool =
        PgPoolOptions::new().connect_lazy_with(db.options("setup pool").database("fence_nothing"));
    let error = Fence::builder(pool).build().await.unwrap_err();
    assert!(
        error.kind() == ErrorKind::Database && error.to_string().contains("fence_nothing"),
        "{error}"
    );
}

#[cfg(unix)]
#[tokio::test]
async fn the_limit_of_open_files_is_named_as_the_cause() {
    let db = SqliteFile::open().await;
    let name = "schema::setup::reach::a_process_without_descriptors";
    let output = fence_tests::process::process(name, db.url()).output().await.unwrap();
    let error = String::from_utf8_lossy(&output.stdout);
    assert!(error.contains("limit of open files"), "{output:?}");
    assert!(!error.contains("create_if_missing"), "{error}");
}

#[cfg(unix)]
#[tokio::test]
#[ignore = "runs as a child process"]
async fn a_process_without_descriptors() {
    let url = fence_tests::process::database_of_this_process();
    let builder = Fence::builder(SqlitePoolOptions::new().connect_lazy(&url).unwrap());
    rlimit::Resource::NOFILE.set(64, 64).unwrap();
    let _all = Vec::from_iter(std::iter::from_fn(|| std::fs::File::open(".").ok()));
    println!("{}", builder.migrate().build().await.unwrap_err());
}

async fn a_file_that_is_not_there(db: SqliteFile) {
    for file in ["nothing.db", "no/such/folder/nothing.db", "."] {
        let file = db.folder().join(file);
        let pool =
            SqlitePoolOptions::new().connect_lazy_with(SqliteConnectOptions::new().filename(&file));
        let error = Fence::builder(pool).migrate().build().await.unwrap_err();
        let text = error.to_string();
        assert!(
            error.kind() == ErrorKind::Database && text.contains("could not connect"),
            "{text}"
        );
        assert!(
            text.contains(&format!("{file:?}")) && text.contains("`create_if_missing(true)`"),
            "{text}"
        );
        assert!(file.is_dir() || !file.exists(), "it was not asked to make one");
    }
    // With `create_if_missing` the file is created, and the keeper finds it.
    let made =
        SqliteConnectOptions::new().filename(db.folder().join("made.db")).create_if_missing(true);
    works(
        &Fence::builder(SqlitePoolOptions::new().connect_lazy_with(made))
            .migrate()
            .build()
            .await
            .unwrap(),
        "made",
    )
    .await;
}

async fn a_file_that_is_no_database(db: SqliteFile) {
    let file = db.folder().join("letter.txt");
    std::fs::write(&file, "Dear Sir or Madam, ".repeat(1000)).unwrap();
    let pool =
        SqlitePoolOptions::new().connect_lazy_with(SqliteConnectOptions::new().filename(&file));
    let error = Fence::builder(pool).migrate().build().await.unwrap_err();
    assert!(
        error.kind() == ErrorKind::Database && error.to_string().contains("not a database"),
        "{error}"
    );
}

async fn a_file_that_may_only_be_read(db: SqliteFile) {
    builder(&db).migrate().build().await.unwrap();
    let options = db.options("setup pool");
    for (options, what) in [
        (options.clone().read_only(true), "read only"),
        (options.clone().pragma("query_only", "1"), "query_only"),
        (options.immutable(true), "immutable"),
    ] {
        let pool = SqlitePoolOptions::new().connect_lazy_with(options);
        let error = Fence::builder(pool).build().await.map(drop).expect_err(what);
        assert_eq!(error.kind(), ErrorKind::Schema, "{what}: {error}");
        let text = error.to_string();
        assert!(text.contains("write") || text.contains("read-only"), "{what}: {text}");
        nothing_is_left(&db, what).await;
    }
}

async fn a_file_that_somebody_writes_to_meanwhile(db: SqliteFile) {
    let mut writer = db.session("writer").await;
    // With a rollback journal, the COMMIT must wait for a read of `build` to end.
    writer.ok("PRAGMA busy_timeout = 10000").await;
    writer.ok("BEGIN IMMEDIATE; CREATE TABLE t (n int)").await;
    // With a longer timeout, `build` waits inside SQLite, where the test cannot see it.
    let options = db.options("setup pool").busy_timeout(Duration::from_millis(500));
    let build =
        Fence::builder(SqlitePoolOptions::new().connect_lazy_with(options)).migrate().build();
    let retries = "a migration could not lock a table; retrying";
    release_after(retries, build, writer.ok("COMMIT")).await.unwrap();
    // A job needs the usual timeout on a busy machine.
    let fence = builder(&db).build().await.unwrap();
    works(&fence, "after a writer").await;
}

/// The server accepts the connection and then stops answering. The driver itself would wait for
/// ever.
async fn a_server_that_falls_silent<D: TestDb>(db: D)
where
    ConnectOptionsOf<D::Db>: Route,
{
    drop(builder(&db).migrate().build().await.unwrap());
    let (proxy, through) = Proxy::before(&db, "a").await;
    proxy.set_at("fenced_job_leases", Mode::SwallowAnswers);
    let pool = PoolOptions::<D::Db>::new()
        .acquire_timeout(Duration::from_secs(3))
        .connect_lazy_with(through);
    let started = Instant::now();
    let error = fence_tests::builder(pool).build().await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Database, "{error}");
    // The pool's limit is shorter, but applies only to connecting.
    assert!(error.to_string().contains("no response within 5s"), "{error}");
    assert!(started.elapsed() < Duration::from_secs(15), "{:?}", started.elapsed());
    proxy.set(Mode::Pass);
    works(&builder(&db).build().await.unwrap(), "afterwards").await;
}
