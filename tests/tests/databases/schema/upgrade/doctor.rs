//! `doctor` reports which format the tables have.

use fence_runtime::{FORMAT, Fence, migrate};
use fence_tests::{conformance, servers::TestDb};

use super::{
    builder,
    future::require_format,
    load,
    roles::{GRANTS, create_user, drop_user},
    schema,
};

conformance! { on postgres, sqlite, mysql, mariadb:
    it_follows_each_migration,
    it_recognizes_the_tables_of_earlier_releases,
    a_dump_without_comments_keeps_its_format,
}

mod servers {
    fence_tests::conformance! { on postgres, mysql, mariadb: a_hidden_table_is_no_older_format }
    use super::a_hidden_table_is_no_older_format;
}

async fn table_format<D: TestDb>(db: &D) -> Option<u64> {
    builder(db).doctor().await.unwrap().table_format
}

async fn it_follows_each_migration<D: TestDb>(db: D) {
    let mut formats = vec![table_format(&db).await];
    for step in migrate::steps::<D::Db>(schema(&db).await.as_deref(), "").unwrap() {
        db.sql(step.sql).await;
        formats.push(table_format(&db).await);
    }
    // Format 2 consists of the first three migrations.
    assert_eq!(formats[..3], [None; 3]);
    assert_eq!(formats[3..], Vec::from_iter((2..=FORMAT).map(Some)));
    require_format(&db, 100).await;
    assert_eq!(table_format(&db).await, None);
}

async fn it_recognizes_the_tables_of_earlier_releases<D: TestDb>(db: D) {
    for format in 1..=9 {
        let db = db.another().await;
        load(&db, format).await;
        assert_eq!(table_format(&db).await, Some(format.into()));
    }
}

async fn a_dump_without_comments_keeps_its_format<D: TestDb>(db: D) {
    db.fence().await;
    db.sql(match D::NAME {
        "sqlite" => "DROP VIEW fenced_job_format",
        "postgres" => "COMMENT ON TABLE fenced_job_done IS NULL",
        _ => "ALTER TABLE fenced_job_done COMMENT = ''",
    })
    .await;
    assert_eq!(table_format(&db).await, Some(FORMAT));
}

async fn a_hidden_table_is_no_older_format<D: TestDb>(db: D) {
    load(&db, 2).await;
    let (user, pool) = create_user(&db, &GRANTS).await;
    let doctor = async || Fence::builder(pool.clone()).doctor().await.unwrap();
    let found = doctor().await;
    assert_eq!(found.table_format, Some(2));
    let warnings = found.warnings.concat();
    assert!(warnings.contains("apply migration") && !warnings.contains("GRANT"), "{warnings}");

    db.fence().await;
    // PostgreSQL's catalog shows every table to every role.
    let (found, is_hidden) = (doctor().await, D::NAME != "postgres");
    assert_eq!(found.table_format, (!is_hidden).then_some(FORMAT));
    assert_eq!(found.warnings.concat().contains("as the owner of the tables"), is_hidden);

    // The optional table of format 8 must not fail `--strict` for a login of format 7.
    db.sql(format!("GRANT SELECT ON fenced_job_work TO {user}")).await;
    let found = doctor().await;
    assert_eq!(found.table_format, (!is_hidden).then_some(FORMAT));
    assert!(!found.warnings.concat().contains("as the owner of the tables"));
    assert!(found.hints.concat().contains("fenced_job_live_names"), "{:?}", found.hints);
    drop_user(&db, &user).await;
}
