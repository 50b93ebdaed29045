//! Migrating beside running jobs and other migrations.

use fence_runtime::{Fence, TxOptions};
use fence_tests::{
    app::eventually,
    conformance,
    owner::{Act, FOR_GOOD, Owner},
    parked::{Parked, renewals},
    servers::{PostgresDb, TestDb},
};
use sqlx::migrate::Migrate;

use super::{Log, assert_migrated, builder, load, load_migrated};

conformance! { on postgres, mysql, mariadb:
    format_2_is_upgraded_beside_a_fenced_transaction,
    ddl_is_retried_and_lets_renewals_pass,
    a_migration_waits_for_a_reader,
}

mod timeouts {
    fence_tests::conformance! { on postgres:
        the_wait_for_another_migration_ignores_session_timeouts,
    }
    use super::the_wait_for_another_migration_ignores_session_timeouts;
}

async fn open_transaction<D: TestDb>(db: &D) -> (Fence<D::Db>, Owner) {
    let fence = builder(db).build().await.unwrap();
    let mut owner = Owner::start_on::<D>(&fence, "pool", "a", FOR_GOOD, db.view()).await.unwrap();
    owner.ok(Act::Begin(TxOptions::new())).await;
    (fence, owner)
}

/// The records are still those of format 2, so `.migrate()` applies the later migrations again.
async fn format_2_is_upgraded_beside_a_fenced_transaction<D: TestDb>(db: D) {
    load_migrated(&db, 2).await;
    let (_fence, mut owner) = open_transaction(&db).await;
    builder(&db).migrate().build().await.unwrap();
    assert_migrated(&db).await;
    owner.ok(Act::Commit).await;
    owner.end().await.unwrap();
}

/// A column left over from format 1 makes `.migrate()` alter the lease table while it is in use.
async fn ddl_is_retried_and_lets_renewals_pass<D: TestDb>(db: D) {
    load_migrated(&db, 2).await;
    db.sql("ALTER TABLE fenced_job_leases ADD COLUMN seals BIGINT NOT NULL DEFAULT 0").await;
    let (fence, mut owner) = open_transaction(&db).await;
    let parked = Parked::for_good(&fence, "renewed").await;
    let log = Log::default();
    let (built, _) = tokio::join!(log.of(builder(&db).migrate().build()), async {
        eventually("the DDL times out", async || log.contains("retrying")).await;
        renewals(&fence, "renewed", 2).await;
        owner.ok(Act::Commit).await
    });
    built.unwrap();
    db.try_sql("SELECT seals FROM fenced_job_leases").await.unwrap_err();
    assert_migrated(&db).await;
    owner.end().await.unwrap();
    parked.end().await;
}

async fn a_migration_waits_for_a_reader<D: TestDb>(db: D) {
    load(&db, 6).await;
    let mut reader = db.session("reader").await;
    reader.ok("BEGIN; SELECT count(*) FROM fenced_job_state").await;
    let log = Log::default();
    let (built, _) = tokio::join!(log.of(builder(&db).migrate().build()), async {
        eventually("the DDL times out", async || log.contains("retrying")).await;
        reader.ok("COMMIT").await
    });
    built.unwrap();
    assert_migrated(&db).await;
}

async fn the_wait_for_another_migration_ignores_session_timeouts(db: PostgresDb) {
    load(&db, 2).await;
    let mut other = db.connect("other").await;
    other.lock().await.unwrap();
    let options =
        db.options("hasty").options([("statement_timeout", "3s"), ("lock_timeout", "1s")]);
    let pool = sqlx::PgPool::connect_lazy_with(options);
    let waited = "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database()
                     AND query LIKE 'ROLLBACK /* fence waits%'
                     AND backend_start < now() - interval '3.2s'";
    let (built, ()) = tokio::join!(Fence::builder(pool).migrate().build(), async {
        eventually("the wait outlasts the timeouts", async || db.int(waited).await == 1).await;
        other.unlock().await.unwrap();
    });
    built.unwrap();
    assert_migrated(&db).await;
}
