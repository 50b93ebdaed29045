//! Databases that another release wrote, and databases that were copied or renamed.

#[cfg(feature = "servers")]
mod copies;
mod format_5;
mod format_6;
mod format_7;
mod format_8;
mod format_9;
mod formats;
mod future;
mod import;
#[cfg(feature = "servers")]
mod locks;
pub(crate) mod roles;
mod rolled_back;

use std::{
    io,
    sync::{Arc, Mutex},
};

use fence_runtime::{Admin, Backend, ErrorKind, Fence, FenceBuilder, RunError, Work, migrate};
use fence_tests::{jobs::token_of, log, servers::TestDb, stepper::LIMIT};
use sqlx::{Database, Pool, pool::PoolOptions};
use tracing::{Level, instrument::WithSubscriber};

/// The folder of a database's migrations.
fn dialect<DB: Database>() -> &'static str {
    DB::URL_SCHEMES[0]
}

/// Joins lines that end with a backslash: some stored values are longer than a line.
fn fixture<DB: Database>(format: u8) -> String {
    let (folder, dialect) = (env!("CARGO_MANIFEST_DIR"), dialect::<DB>());
    let path = format!("{folder}/fixtures/format_{format}/{dialect}.sql");
    std::fs::read_to_string(path).unwrap().replace("\\\n", "")
}

/// The checksums of the migrations, in hexadecimal.
fn checksums<DB: Backend>(schema: Option<&str>) -> Vec<String> {
    migrate::steps::<DB>(schema, "").unwrap().into_iter().map(|step| checksum(step.sql)).collect()
}

fn checksum(sql: String) -> String {
    use sqlx::{
        AssertSqlSafe, SqlSafeStr,
        migrate::{Migration, MigrationType},
    };
    let sql = AssertSqlSafe(sql).into_sql_str();
    let migration = Migration::new(0, "".into(), MigrationType::Simple, sql, false);
    migration.checksum.iter().map(|byte| format!("{byte:02x}")).collect()
}

async fn schema<D: TestDb>(db: &D) -> Option<String> {
    match D::NAME {
        "sqlite" => None,
        "postgres" => Some("public".into()),
        _ => db.text("SELECT DATABASE()").await,
    }
}

/// Loads a fixture. Its checksums are adjusted to the name of a MySQL database.
pub(crate) async fn load<D: TestDb>(db: &D, format: u8) {
    let mut sql = fixture::<D::Db>(format);
    let here = checksums::<D::Db>(schema(db).await.as_deref());
    for (frozen, here) in checksums::<D::Db>(Some("fence_fixture")).iter().zip(here) {
        sql = sql.replace(frozen, &here);
    }
    // The harness turns stored procedures off with a placeholder that has the name of the first.
    // Before 8.0.29, MySQL would reject the fixture's procedure of that name.
    let placeholders = "SELECT count(*) FROM information_schema.ROUTINES \
        WHERE ROUTINE_SCHEMA = DATABASE() AND ROUTINE_NAME = 'fence_start_v1'";
    let name_is_taken = sql.contains("fence_start_v1") && db.int(placeholders).await > 0;
    if name_is_taken {
        db.use_routines(true).await;
    }
    db.sql(sql).await;
    if name_is_taken {
        db.use_routines(false).await;
    }
}

/// Loads a fixture, and applies the later migrations without a fence, which would change triggers.
pub(crate) async fn load_migrated<D: TestDb>(db: &D, format: u8) {
    load(db, format).await;
    apply_steps(db).await;
}

/// A line for each row, without its NULLs.
async fn lines<D: TestDb>(db: &D, query: &str) -> Vec<String> {
    let rows = db.sql(query).await.values.into_iter();
    rows.map(|row| row.into_iter().flatten().collect::<Vec<_>>().join(" ")).collect()
}

/// Applies the SQL of all migrations, which imports nothing.
async fn apply_steps<D: TestDb>(db: &D) {
    for step in migrate::steps::<D::Db>(schema(db).await.as_deref(), "").unwrap() {
        db.sql(step.sql).await;
    }
}

async fn admin<DB: Backend>(pool: &Pool<DB>) -> Admin<DB> {
    Admin::builder(pool.clone()).response_timeout(LIMIT).build().await.unwrap()
}

/// Without `.migrate()`.
fn builder<D: TestDb>(db: &D) -> FenceBuilder<D::Db> {
    fence_tests::builder(db.pool().clone()).receipts()
}

/// A pool whose `after_connect` hook runs this SQL.
pub(crate) fn pool_with<D: TestDb>(db: &D, sql: &'static str) -> Pool<D::Db> {
    PoolOptions::new()
        .after_connect(move |conn, _| {
            Box::pin(async move {
                D::run(conn, sql).await.unwrap();
                Ok(())
            })
        })
        .connect_lazy_with(db.options("hooked"))
}

pub(crate) async fn assert_rejected<DB: Backend>(builder: FenceBuilder<DB>, fragment: &str) {
    let error = builder.build().await.expect_err(fragment);
    assert!(error.kind() == ErrorKind::Schema && error.to_string().contains(fragment), "{error}");
}

/// Every migration is recorded with the checksum that a format 2 binary would compute.
async fn assert_migrated<D: TestDb>(db: &D) {
    let hex =
        if D::NAME == "postgres" { "encode(checksum, 'hex')" } else { "lower(hex(checksum))" };
    let sql =
        format!("SELECT {hex} FROM fenced_job_migrations WHERE version < 900 ORDER BY version");
    let stored: Vec<_> = db.sql(sql).await.values.into_iter().flatten().flatten().collect();
    assert_eq!(stored, checksums::<D::Db>(schema(db).await.as_deref()));
    if D::NAME != "postgres" {
        db.sql("SELECT paused FROM fenced_job_leases_readable").await;
    }
}

/// The fence continues from the fixture's rows.
async fn assert_continues<D: TestDb>(db: &D, fence: &Fence<D::Db>, format: u8) {
    let receipts = "SELECT count(mark) FROM fenced_job_receipts WHERE fence_token = 3";
    assert_eq!(db.int(receipts).await, 1);
    assert_eq!(fence.run(token_of("nightly")).await.unwrap(), 2);
    assert_eq!(fence.run(token_of("crashed:ü").work(Work::once("new"))).await.unwrap(), 4);
    if format >= 2 {
        let billed = fence.run(token_of("billing").work(Work::once("2026-11"))).await;
        assert!(matches!(billed, Err(RunError::Done(_))), "{billed:?}");
        assert!(matches!(fence.run(token_of("payouts")).await, Err(RunError::Paused(_))));
    }
}

/// What one future logs.
#[derive(Clone, Default)]
pub(crate) struct Log(Arc<Mutex<Vec<u8>>>);

impl Log {
    pub(crate) async fn of<T>(&self, future: impl Future<Output = T>) -> T {
        // Without a global subscriber, another thread could disable a call site for all.
        log::capture();
        let log = self.clone();
        let subscriber = tracing_subscriber::fmt().with_max_level(Level::DEBUG);
        future.with_subscriber(subscriber.with_writer(move || log.clone()).finish()).await
    }

    pub(crate) fn contains(&self, fragment: &str) -> bool {
        String::from_utf8_lossy(&self.0.lock().unwrap()).contains(fragment)
    }
}

impl io::Write for Log {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().unwrap().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
