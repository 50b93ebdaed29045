//! Formats 1 to 4 open with all their rows, and every format needs its migrations.

use std::time::Duration;

use fence_runtime::{Admin, Backend, ErrorKind, RunError, Work, migrate};
use fence_tests::{ReadLeases, conformance, jobs::token_of, servers::TestDb};
use futures_util::future::try_join_all;

use super::{
    assert_continues, assert_migrated, assert_rejected, builder, checksum, checksums, dialect,
    fixture, load, schema,
};

conformance! { on postgres, sqlite, mysql, mariadb:
    format_1_is_converted,
    format_1_is_converted_by_hand,
    an_interrupted_conversion_resumes,
    format_2_is_upgraded,
    a_period_that_was_done_without_a_schedule_row_stays_done,
    formats_3_and_4_are_upgraded,
    no_earlier_format_is_used_before_it_is_migrated,
}

#[test]
fn checksums_are_pinned() {
    fn lines<DB: Backend>(schema: Option<&str>) -> String {
        let checksums = checksums::<DB>(schema);
        for format in 2..=9 {
            let sql = fixture::<DB>(format);
            // Format 2 has three migrations, and each later format adds one.
            let applied = &checksums[..=usize::from(format)];
            assert!(applied.iter().all(|checksum| sql.contains(checksum)), "format {format}");
        }
        let line = |(n, sum): (u8, String)| format!("{} {n} {}\n", dialect::<DB>(), &sum[..64]);
        (1..).zip(checksums).map(line).collect()
    }
    let routines = migrate::routines::<sqlx::MySql>(Some("fence_fixture"), "").unwrap();
    let found = lines::<sqlx::Postgres>(Some("public"))
        + &lines::<sqlx::MySql>(Some("fence_fixture"))
        + &lines::<sqlx::Sqlite>(None)
        + &format!("mysql routines {}\n", &checksum(routines.concat())[..64]);
    let pinned = include_str!("../../../../fixtures/checksums.txt");
    assert!(found == pinned, "migrations may be added, but never changed:\n{found}");
}

async fn format_1_is_converted<D: TestDb>(db: D) {
    load(&db, 1).await;
    let fences = try_join_all((0..3).map(|_| builder(&db).migrate().build())).await.unwrap();
    assert_migrated(&db).await;
    assert_continues(&db, &fences[0], 1).await;
    // Format 1 binaries, which would ignore pauses, do not start without this column.
    db.try_sql("SELECT seals FROM fenced_job_leases").await.unwrap_err();
}

async fn format_1_is_converted_by_hand<D: TestDb>(db: D) {
    load(&db, 1).await;
    db.sql("DROP TABLE fenced_job_migrations").await;
    assert_rejected(builder(&db), "migrate::from_format_1").await;
    for step in migrate::from_format_1::<D::Db>(schema(&db).await.as_deref(), "").unwrap() {
        db.sql(step.sql).await;
    }
    assert_continues(&db, &builder(&db).build().await.unwrap(), 1).await;
}

/// After each statement of the conversion, each time under another table prefix.
async fn an_interrupted_conversion_resumes<D: TestDb>(db: D) {
    let conversion = migrate::from_format_1::<D::Db>(None, "").unwrap().remove(0).sql;
    let statements: Vec<_> = conversion.split_inclusive(";\n").collect();
    for count in 1..=statements.len() {
        let prefix = format!("p{count}_");
        let mut sql = fixture::<D::Db>(1) + &statements[..count].concat();
        for name in ["fenced_job_", "fence_begin_", "fence_end_"] {
            sql = sql.replace(name, &format!("{prefix}{name}"));
        }
        db.sql(sql).await;
        let fence = builder(&db).table_prefix(prefix).migrate().build().await.unwrap();
        let tokens: Vec<_> =
            fence.lease_statuses().await.unwrap().iter().map(|it| it.fence_token).collect();
        assert_eq!(tokens, [3, 1], "after {count} statements");
    }
}

async fn format_2_is_upgraded<D: TestDb>(db: D) {
    load(&db, 2).await;
    let fence = builder(&db).migrate().build().await.unwrap();
    assert_migrated(&db).await;
    assert_continues(&db, &fence, 2).await;
    let note = match D::NAME {
        "sqlite" => "SELECT note FROM fenced_job_format",
        "postgres" => "SELECT obj_description('fenced_job_done'::regclass, 'pg_class')",
        _ => {
            "SELECT TABLE_COMMENT FROM information_schema.TABLES
               WHERE TABLE_SCHEMA = DATABASE() AND TABLE_NAME = 'fenced_job_done'"
        }
    };
    assert_eq!(db.text(note).await.as_deref(), Some("fence: oldest compatible format 2"));
}

/// Up to format 4, and in 0.10.0 without the privileges, `every` stored only a completion record.
async fn a_period_that_was_done_without_a_schedule_row_stays_done<D: TestDb>(db: D) {
    let fence = db.fence().await;
    let yearly = Work::every(Duration::from_hours(365 * 24), Duration::ZERO);
    fence.run(token_of("plain").work(yearly.clone())).await.unwrap();
    fence.released().await;
    for table in ["schedules", "names", "spans", "work"] {
        db.sql(format!("DELETE FROM fenced_job_{table}")).await;
    }
    assert!(db.fence().await.run(token_of("plain").work(yearly)).await.unwrap_err().is_done());
}

async fn formats_3_and_4_are_upgraded<D: TestDb>(db: D) {
    for format in [3, 4] {
        let db = db.another().await;
        load(&db, format).await;
        let fence = builder(&db).migrate().build().await.unwrap();
        assert_migrated(&db).await;
        assert_continues(&db, &fence, format).await;
        if format == 4 {
            let run = fence.run(token_of("plan").generation(6)).await;
            assert!(matches!(&run, Err(RunError::Superseded(by)) if by.highest == 7), "{run:?}");
        }
    }
}

async fn no_earlier_format_is_used_before_it_is_migrated<D: TestDb>(db: D) {
    // Format 10 has only added a table that is no longer used.
    for format in 2..=8 {
        let db = db.another().await;
        load(&db, format).await;
        let of_fence = builder(&db).build().await.unwrap_err();
        let of_admin = Admin::builder(db.pool().clone()).build().await.unwrap_err();
        assert_eq!(builder(&db).doctor().await.unwrap().errors, [of_fence.to_string()]);
        for error in [of_fence, of_admin] {
            assert_eq!(error.kind(), ErrorKind::Schema, "{error}");
            assert!(error.to_string().contains("run `fence migrate`"), "{error}");
        }
    }
}
