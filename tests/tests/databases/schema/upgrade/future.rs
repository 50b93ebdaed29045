//! Tables that a later release has migrated.

use fence_tests::{conformance, servers::TestDb};

use super::{assert_continues, assert_migrated, assert_rejected, builder, load, load_migrated};

conformance! { on postgres, sqlite, mysql, mariadb:
    newer_migrations_are_left_alone,
    an_incompatible_format_is_rejected,
}

mod servers {
    fence_tests::conformance! { on postgres, mysql, mariadb: wider_columns_are_accepted }
    use super::wider_columns_are_accepted;
}

/// One succeeded and one failed half-way.
async fn newer_migrations_are_left_alone<D: TestDb>(db: D) {
    load(&db, 2).await;
    db.sql(
        "ALTER TABLE fenced_job_leases ADD COLUMN future INTEGER NOT NULL DEFAULT 0;
         ALTER TABLE fenced_job_done ADD COLUMN future TEXT;
         ALTER TABLE fenced_job_receipts ADD COLUMN future TEXT;
         CREATE TABLE fenced_job_future (id INTEGER PRIMARY KEY);
         INSERT INTO fenced_job_migrations (version, description, success, checksum, execution_time)
         VALUES (900, 'future', TRUE, 'a', 0), (901, 'failed', FALSE, 'b', 0)",
    )
    .await;
    let fence = builder(&db).migrate().build().await.unwrap();
    assert_eq!(db.int("SELECT count(*) FROM fenced_job_migrations WHERE version >= 900").await, 2);
    assert_eq!(db.int("SELECT version FROM fenced_job_migrations WHERE NOT success").await, 901);
    assert_migrated(&db).await;
    assert_continues(&db, &fence, 2).await;
}

async fn require_format<D: TestDb>(db: &D, format: u32) {
    let note = format!("'fence: oldest compatible format {format}'");
    db.sql(match D::NAME {
        "sqlite" => format!(
            "DROP VIEW IF EXISTS fenced_job_format; CREATE VIEW fenced_job_format AS SELECT {note}"
        ),
        "postgres" => format!("COMMENT ON TABLE fenced_job_done IS {note}"),
        _ => format!("ALTER TABLE fenced_job_done COMMENT = {note}"),
    })
    .await;
}

async fn an_incompatible_format_is_rejected<D: TestDb>(db: D) {
    load_migrated(&db, 2).await;
    require_format(&db, 3).await;
    builder(&db).build().await.unwrap();
    require_format(&db, 100).await;
    assert_rejected(builder(&db).migrate(), "format 100 or later").await;
    assert_rejected(builder(&db), "format 100 or later").await;
    assert_eq!(db.int("SELECT count(*) FROM fenced_job_migrations").await, 3);
}

async fn wider_columns_are_accepted<D: TestDb>(db: D) {
    load(&db, 2).await;
    db.sql(match D::NAME {
        "postgres" => {
            "ALTER TABLE fenced_job_leases ALTER lease_name TYPE varchar(255),
                ALTER holder TYPE varchar(1000)"
        }
        _ => {
            "ALTER TABLE fenced_job_leases MODIFY lease_name VARBINARY(255) NOT NULL,
                MODIFY holder TEXT CHARACTER SET utf8mb4 NOT NULL,
                MODIFY outcome VARCHAR(2000) CHARACTER SET utf8mb4,
                MODIFY paused LONGTEXT CHARACTER SET utf8mb4"
        }
    })
    .await;
    let fence = builder(&db).migrate().build().await.unwrap();
    assert_continues(&db, &fence, 2).await;
    assert_eq!(fence.run(fence_tests::jobs::token_of("new")).await.unwrap(), 1);
}
