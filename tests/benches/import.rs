//! The time and the memory of the import from format 6, and the time of a bulk `retire`.
//!
//! `cargo bench -p fence-tests --features servers --bench import`, against the servers of the
//! tests.

mod runner;

use std::time::Instant;

use fence_runtime::{admin::Selector, migrate};
use fence_tests::servers::{MariaDb, MySqlDb, PostgresDb, SqliteDb, TestDb};
use runner::resident_bytes;
use sqlx::Database;

const SCHEDULES: usize = 100_000;
/// Leases in one statement, and in the selection that is retired.
const BATCH: usize = 2000;

/// The tables with rows of a lease, and their columns after `lease_name`.
const TABLES: [(&str, &str); 3] = [
    ("leases", "owner_token, fence_token, leased_until, outcome"),
    ("done", "work_key, fence_token, done_at, kept_until"),
    (
        "state",
        "job, unit, revision, updated_at, schedule, checkpoint, settled_at, next_at, backlog, \
         skipped, given_up, work_key, owner_token, attempts, max_attempts, backoff, retry_at, \
         outcome",
    ),
];

fn main() {
    runner::main(async {
        println!("| | copy in SQL | import | memory | retire {BATCH} |\n|---|---|---|---|---|");
        measure("PostgreSQL", PostgresDb::open().await).await;
        measure("MySQL", MySqlDb::open().await).await;
        measure("MariaDB", MariaDb::open().await).await;
        measure("SQLite", SqliteDb::open().await).await;
    });
}

async fn measure<D: TestDb>(name: &str, db: D) {
    fill(&db).await;
    // No import can be faster than a copy that stays in the database and builds no index.
    let started = Instant::now();
    db.sql("CREATE TABLE baseline AS SELECT * FROM fenced_job_state").await;
    let copy = started.elapsed();

    for step in migrate::steps::<D::Db>(None, "").unwrap() {
        db.sql(step.sql).await;
    }
    let started = Instant::now();
    let admin = fence_tests::builder(db.pool().clone()).build().await.unwrap().admin();
    let import = started.elapsed();
    let memory = resident_bytes();
    let imported = "SELECT count(*) FROM fenced_job_schedules WHERE lease_name LIKE 'tenant:%'";
    assert_eq!(db.int(format!("{imported} AND state = 'active'")).await, SCHEDULES as i64);

    let (selector, started) = (Selector::all().prefix("tenant:0:").job("bill"), Instant::now());
    assert_eq!(admin.retire_selected(&selector, "left", |_| ()).await.unwrap(), BATCH as u64);
    let (retire, megabytes) = (started.elapsed(), memory / 1_000_000);
    println!("| {name} | {copy:.1?} | {import:.1?} | {megabytes} MB | {retire:.1?} |");
}

/// Copies a lease of the fixture, whose schedule has a completed period and a failed one.
async fn fill<D: TestDb>(db: &D) {
    let (folder, dialect) = (env!("CARGO_MANIFEST_DIR"), <D::Db as Database>::URL_SCHEMES[0]);
    let fixture = std::fs::read_to_string(format!("{folder}/fixtures/format_6/{dialect}.sql"));
    db.sql(fixture.unwrap().replace("\\\n", "")).await;
    let numbers = Vec::from_iter((0..BATCH).map(|n| format!("({n})"))).join(",");
    db.sql(format!("CREATE TABLE numbers (n int); INSERT INTO numbers VALUES {numbers}")).await;
    for batch in 0..SCHEDULES / BATCH {
        for (table, columns) in TABLES {
            db.sql(format!(
                "INSERT INTO fenced_job_{table} (lease_name, {columns}) \
                 SELECT concat('tenant:{batch}:', n), {columns} \
                 FROM fenced_job_{table}, numbers WHERE lease_name = 'failed'"
            ))
            .await;
        }
    }
    if D::NAME == "postgres" {
        db.sql("VACUUM ANALYZE").await;
    }
}
