//! Breaks a server in many ways at once, and expects every finding from one `fence doctor`.

use std::time::Duration;

use fence_runtime::{Fence, Protect};
use fence_tests::{
    conformance,
    proxy::{Mode, Proxy},
    servers::{Cluster, InnoDb, MariaDb, PooledDb, TestDb, postgres, sqlite},
};
use sqlx::{ConnectOptions, SqlitePool, sqlite::SqliteSynchronous};

use crate::support::{Reader, fence};

conformance! { on mysql, mariadb: broken_innodb_tables_and_a_limited_user }

async fn broken_innodb_tables_and_a_limited_user(db: InnoDb) {
    fence(db.url(), "migrate", 0);
    let user = Reader::new(&db).await;
    db.sql(format!(
        "ALTER USER {} WITH MAX_USER_CONNECTIONS 8;
         ALTER TABLE fenced_job_leases ENGINE = MyISAM, DROP INDEX uq_fence, DROP COLUMN progress,
             MODIFY ended_at int, MODIFY holder varchar(255) CHARACTER SET latin1 NOT NULL,
             MODIFY renewed_at bigint NULL;
         CREATE TABLE old_fenced_job_leases (id int)",
        user.name
    ))
    .await;
    let shown = fence(&user.url, "doctor", 1);
    user.remove(&db).await;
    shown.lacks("unknown").has(&[
        "engine MyISAM",
        "no key uq_fence",
        "no column progress",
        "column ended_at",
        "latin1",
        "nullable",
        "owner: GRANT SELECT, INSERT, UPDATE ON",
        "7 errors",
        "max_user_connections leaves",
        "can need 15",
        "old_fenced_job_leases",
    ]);
}

#[cfg(feature = "servers")]
#[tokio::test]
async fn mariadb_server_settings() {
    let db = MariaDb::open().await;
    let db = db.started_with(&["--log-bin=binlog"]).await;
    fence(db.url(), "migrate", 0);
    db.sql("SET GLOBAL innodb_flush_log_at_trx_commit = 1, GLOBAL sync_binlog = 1").await;
    fence(db.url(), "doctor --strict", 1).has(&["ALL PRIVILEGES on *.*"]);
    db.sql("CREATE USER service IDENTIFIED BY 'secret'; GRANT ALL ON * TO service").await;
    let limited = format!("mysql://service:secret@{}", db.url().rsplit_once('@').unwrap().1);
    fence(&limited, "doctor --strict", 0).has(&["No problems found"]);
    db.sql("ALTER USER service WITH MAX_USER_CONNECTIONS 14").await;
    fence(&limited, "doctor --strict", 0).has(&["of 14 connections free", "can need 15"]);
    db.sql(
        "SET GLOBAL innodb_flush_log_at_trx_commit = 2, GLOBAL sync_binlog = 0,
         GLOBAL max_connections = 10, GLOBAL binlog_format = STATEMENT,
         GLOBAL completion_type = CHAIN, GLOBAL read_only = 1",
    )
    .await;
    fence(db.url(), "doctor", 1).lacks("unknown").has(&[
        "innodb_flush_log_at_trx_commit",
        "sync_binlog",
        "max_connections leaves",
        "ALL PRIVILEGES",
        "binlog_format",
        "completion_type",
        "is read-only",
        "3 errors, 4 warnings",
    ]);
}

#[cfg(feature = "servers")]
#[tokio::test]
async fn broken_postgres_tables_and_a_limited_role() {
    let db = postgres().await;
    fence(db.url(), "migrate --schema jobs", 0);
    fence(db.url(), "doctor", 1).has(&["there is no table", "exist: jobs.fenced_job_leases"]);
    fence(db.url(), "migrate", 0);
    let user = Reader::new(&db).await;
    let (role, database) = (&user.name, db.text("SELECT current_database()").await.unwrap());
    db.sql(format!(
        "ALTER ROLE {role} CONNECTION LIMIT 8;
         ALTER DATABASE {database} CONNECTION LIMIT 9;
         ALTER TABLE fenced_job_leases SET UNLOGGED,
             DROP COLUMN progress, ALTER ended_at TYPE timestamp,
             DROP CONSTRAINT fenced_job_leases_pkey;
         REVOKE ALL ON ROUTINE fence_acquire_v1 FROM PUBLIC"
    ))
    .await;
    let shown = fence(&user.url, "doctor", 1);
    user.remove(&db).await;
    shown.lacks("unknown").has(&[
        "unlogged",
        "no column progress",
        "column ended_at",
        "primary key",
        "GRANT EXECUTE ON ROUTINE",
        "fenced_job_history TO",
        "5 errors",
        "LIMIT of the role",
        "LIMIT of the database",
    ]);
}

#[cfg(feature = "servers")]
#[tokio::test(flavor = "multi_thread")]
async fn postgres_server_settings_a_standby_and_a_slow_network() {
    let Cluster { primary, standby, .. } = &Cluster::start_primary().await;
    let url = |port| primary.options("doctor").port(port).to_url_lossy().to_string();
    fence(&url(primary.port()), "migrate", 0);
    standby.follow(primary).await;
    fence(&url(standby.port()), "doctor", 1).has(&["standby", "1 error,", "fsync = off"]);
    standby.stop().await;

    primary.sql("ALTER SYSTEM SET fsync = on").await;
    primary.sql("SELECT pg_reload_conf()").await;
    primary.until("current_setting('fsync') = 'on'").await;
    fence(&url(primary.port()), "doctor --strict", 0).has(&["No problems found"]);

    let settings = ["fsync = off", "full_page_writes = off", "synchronous_commit = off"];
    for setting in settings.iter().chain(&["max_connections = 10"]) {
        primary.sql(&format!("ALTER SYSTEM SET {setting}")).await;
    }
    primary.stop().await;
    primary.start().await;
    let proxy = Proxy::to(format!("127.0.0.1:{}", primary.port())).await.unwrap();
    // At the last of the checks that `build` makes, which need not be slow.
    proxy.set_at("ON CONFLICT", Mode::Delay(Duration::from_millis(26)));
    let shown = fence(&url(proxy.port()), "doctor --strict", 1);
    shown.has(&settings).has(&["0 errors", "max_connections leaves", "a round trip takes"]);
}

#[cfg(feature = "servers")]
#[tokio::test]
async fn a_transaction_pooler() {
    let db = PooledDb::open().await;
    let url = db.url();
    fence(url, "migrate --transaction-pooler", 0);
    fence(url, "doctor", 1).has(&["pooler in transaction mode", "1 error,"]);
    fence(url, "migrate", 2).has(&["use --transaction-pooler"]);
    fence(url, "doctor --transaction-pooler", 0);
    fence(url, "status", 0);
}

#[tokio::test]
async fn it_prints_the_version_and_its_format() {
    let (db, version) = (sqlite().await, env!("CARGO_PKG_VERSION"));
    let json = fence(db.url(), "doctor --json", 1).json();
    assert_eq!((&json["version"], &json["format"]), (&version.into(), &10.into()));
    fence(db.url(), "doctor", 1).has(&[&format!("{version} (format 10)")]);
}

#[tokio::test]
async fn a_broken_sqlite_file() {
    let db = fence_tests::servers::SqliteRollbackDb::open().await;
    db.sql(
        "CREATE TABLE fenced_job_leases (lease_name TEXT COLLATE NOCASE, fence_token TEXT,
             PRIMARY KEY (lease_name, fence_token));
         CREATE TABLE old_fenced_job_leases (id int)",
    )
    .await;
    fence(&format!("{}?mode=ro&cache=shared", db.url()), "doctor", 1).has(&[
        "share a cache",
        "no column holder",
        "column fence_token",
        "primary key",
        "NOCASE",
        "not STRICT",
        "write access",
        "there is no table main.fenced_job_receipts",
        "journal_mode",
        "exist: old_fenced_job_leases.",
    ]);
}

#[tokio::test]
async fn the_builder_checks_its_own_options_and_does_not_migrate() {
    let db = sqlite().await;
    fence(db.url(), "migrate", 0);
    db.sql("CREATE TABLE ledger (id int)").await;
    let options = db.options("doctor").synchronous(SqliteSynchronous::Off);
    let builder = Fence::builder(SqlitePool::connect_lazy_with(options)).migrate();
    let found = builder.protect(Protect::table("ledger").lease("a")).doctor().await.unwrap();
    assert!(found.errors.concat().contains("protected tables are not up to date"), "{found:?}");
    assert!(found.warnings.concat().contains("synchronous"), "{found:?}");
    db.sql("INSERT INTO ledger VALUES (1)").await;
}
