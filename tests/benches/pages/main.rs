//! Times the dashboard's pages, the gauges and the reading commands on large databases.
//!
//! `cargo bench -p fence-tests --features servers --bench pages -- [DATABASE…] [PROGRAM]`, on
//! Linux. A database is `postgres`, `mysql`, `mariadb` or `sqlite`. The program is a built `fence`
//! command, such as an older release's. By default, it is a release build of the working tree.
//!
//! It needs 6 GB of memory, and raises the buffer pool of MySQL and MariaDB to 2 GB while it runs.

mod data;
mod operator;
#[path = "../runner/mod.rs"]
mod runner;

use std::{
    path::{Path, PathBuf},
    process::Command,
    time::{Duration, Instant},
};

use data::Service;
use fence_tests::servers::{MariaDb, MySqlDb, PostgresDb, SqliteDb, TestDb};
use operator::Operator;

const DATABASES: [&str; 4] = ["postgres", "mysql", "mariadb", "sqlite"];
const USUAL: Service = Service { tenants: 1000, orders: 100_000, hours_of_history: 90 * 24 };
const LARGE: Service = Service { tenants: 10_000, orders: 1_000_000, hours_of_history: 1 };

/// A page's path, or a command's arguments.
const REPORTS: &[&str] = &[
    "/metrics",
    "/",
    "/?job=bill",
    "/?job=bill&action=retry",
    "/?search=",
    "/?health=paused",
    "/?search=tenant:1005",
    "/?lease=tenant:100500:bill",
    "/?history=all",
    "/?history=failures",
    "/?history=all&job=report",
    "/?history=all&job=close",
    "jobs",
    "status",
    "status --check",
    "status tenant:100500:bill",
    "unfinished",
    "unfinished --all",
    "history",
    "history tenant:100500:bill",
    "history --failed",
    "history --job close",
    "doctor",
];

/// The least that a report of all leases and all work must do.
const BASELINE: &str = "SELECT count(outcome), max(fence_token) FROM fenced_job_leases;
    SELECT count(outcome), max(updated_at) FROM fenced_job_work";

fn main() {
    runner::main(async {
        let arguments = std::env::args().skip(1).filter(|it| it != "--bench");
        let (chosen, programs): (Vec<_>, Vec<_>) =
            arguments.partition(|it| DATABASES.contains(&it.as_str()));
        let program = &programs.first().map_or_else(build, PathBuf::from);
        let is_chosen = |name: &&str| chosen.is_empty() || chosen.iter().any(|it| it == name);
        for name in DATABASES.into_iter().filter(is_chosen) {
            match name {
                "postgres" => measure_all(PostgresDb::open().await, program).await,
                "mysql" => with_buffer_pool(MySqlDb::open().await, program).await,
                "mariadb" => with_buffer_pool(MariaDb::open().await, program).await,
                _ => measure_all(SqliteDb::open().await, program).await,
            }
        }
    });
}

fn build() -> PathBuf {
    let root = Path::new(env!("CARGO_TARGET_TMPDIR")).join("pages");
    let mut cargo = Command::new(env!("CARGO"));
    cargo.args(["install", "--locked", "--features=cli", "--path"]);
    cargo.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/../fence-runtime")).arg("--root").arg(&root);
    assert!(cargo.status().unwrap().success());
    root.join("bin/fence")
}

/// The servers of the tests have only 64 MB.
async fn with_buffer_pool<D: TestDb>(db: D, program: &Path) {
    let size = async || db.int("SELECT CAST(@@innodb_buffer_pool_size AS SIGNED)").await;
    let before = size().await;
    db.sql(format!("SET GLOBAL innodb_buffer_pool_size = {}", before.max(2 << 30))).await;
    measure_all(db.another().await, program).await;
    println!("buffer pool: {} MB", size().await >> 20);
    db.sql(format!("SET GLOBAL innodb_buffer_pool_size = {before}")).await;
}

async fn measure_all<D: TestDb>(db: D, program: &Path) {
    USUAL.store(&db).await;
    data::print_row_sizes(&db).await;
    measure("usual", &db, program).await;
    data::fail_for_a_week(&db).await;
    measure("incident", &db, program).await;
    let large = db.another().await;
    drop(db);
    LARGE.store(&large).await;
    measure("large", &large, program).await;
}

async fn measure<D: TestDb>(size: &str, db: &D, program: &Path) {
    let title = format!("{}, {size}", db.product());
    let (seconds, ()) = median(async || drop(db.sql(BASELINE).await)).await;
    println!("{title}: {seconds:.2} s, plain scans");
    let operator = Operator::start(program, db.url()).await;
    for report in REPORTS {
        match median(async || operator.read(report).await).await {
            (seconds, Ok(megabytes)) => {
                println!("{title}: {seconds:.2} s, {megabytes} MB, {report}")
            }
            (seconds, Err(error)) => println!("{title}: {seconds:.2} s, FAILED {report}: {error}"),
        }
    }
}

/// The median of three times, and the last result. What takes more than a second runs only once.
async fn median<T>(read: impl AsyncFn() -> T) -> (f64, T) {
    let mut times = Vec::new();
    loop {
        let start = Instant::now();
        let result = read().await;
        times.push(start.elapsed());
        if times.len() == 3 || times[0] > Duration::from_secs(1) {
            times.sort();
            return (times[times.len() / 2].as_secs_f64(), result);
        }
    }
}
