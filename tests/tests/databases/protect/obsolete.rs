//! The upgrade from the BEFORE triggers of release 0.4.0, which the fixture of format 8 has.

use fence_tests::{conformance, servers::InnoDb};

use super::*;

conformance! { on mysql, mariadb:
    migrate_drops_only_the_obsolete_triggers,
    without_migrate_the_service_starts_and_logs_the_sql,
    unprotect_drops_them_too,
    doctor_lists_them_or_reports_that_they_are_hidden,
}

mod wrong_rows {
    use super::*;
    conformance! { on mysql:
        the_documented_queries_repair_the_wrong_row,
        doctor_finds_them_in_another_database,
    }
}

const WARNING: &str = "BEFORE trigger of fence 0.4.0";
const INSERT: &str = "INSERT INTO invoices (id, tenant, net) VALUES (99, 1, 100)";

async fn count_triggers(db: &InnoDb, timing: &str) -> i64 {
    let all = "SELECT COUNT(*) FROM information_schema.TRIGGERS WHERE TRIGGER_SCHEMA = DATABASE()";
    db.int(format!("{all} AND ACTION_TIMING = '{timing}'")).await
}

async fn assert_protected_and_correct(db: &InnoDb) {
    assert!(!warns(verifying(db, invoices()), WARNING).await);
    assert_rejected(db.try_sql(INSERT).await);
    fenced::<InnoDb>(&db.fence().await, ONE, INSERT).await.unwrap();
    assert_eq!(db.int("SELECT gross FROM invoices WHERE id = 99").await, 119);
}

async fn migrate_drops_only_the_obsolete_triggers(db: InnoDb) {
    load_migrated(&db, 8).await;
    db.sql("CREATE TRIGGER own BEFORE DELETE ON invoices FOR EACH ROW SET @n = 1").await;
    assert_eq!(count_triggers(&db, "BEFORE").await, 4);
    let replica = || warns(verifying(&db, invoices()).migrate(), "may have stored wrong defaults");
    let (first_warns, second_warns) = tokio::join!(replica(), replica());
    assert_ne!(first_warns, second_warns);
    db.sql("DROP TRIGGER own").await;
    assert_eq!(count_triggers(&db, "BEFORE").await, 0);
    assert_eq!(count_triggers(&db, "AFTER").await, 3);
    assert_protected_and_correct(&db).await;
}

async fn without_migrate_the_service_starts_and_logs_the_sql(db: InnoDb) {
    load_migrated(&db, 8).await;
    let log = Log::default();
    log.of(verifying(&db, invoices()).build()).await.unwrap();
    assert_eq!(count_triggers(&db, "BEFORE").await, 3);
    for sql in verifying(&db, invoices()).protection_sql().await.unwrap() {
        assert!(log.contains(&sql), "{sql}");
        // As a migration, it also runs on databases without the trigger.
        db.sql(format!("{sql}; {sql}")).await;
    }
    assert_protected_and_correct(&db).await;
}

async fn unprotect_drops_them_too(db: InnoDb) {
    load_migrated(&db, 8).await;
    db.builder(db.pool().clone()).unprotect(invoices()).build().await.unwrap();
    db.sql(format!("{INSERT}; {PAY}; DELETE FROM invoices")).await;
}

async fn doctor_lists_them_or_reports_that_they_are_hidden(db: InnoDb) {
    load_migrated(&db, 8).await;
    let (user, pool) = create_user(&db, &GRANTS).await;
    let hidden = Fence::builder(pool).doctor().await.unwrap();
    drop_user(&db, &user).await;
    assert!(hidden.hints.concat().contains("cannot see the triggers"), "{hidden:?}");

    let found = db.builder(db.pool().clone()).doctor().await.unwrap();
    assert!(!found.hints.concat().contains("cannot see the triggers"), "{found:?}");
    for warning in found.warnings.iter().filter(|it| it.contains(WARNING)) {
        db.sql(warning.split_once("Run `").unwrap().1.split_once("`, and").unwrap().0).await;
    }
    assert_protected_and_correct(&db).await;
}

async fn doctor_finds_them_in_another_database(db: InnoDb) {
    db.fence().await;
    let other = db.another().await;
    other.sql(INVOICES).await;
    let builder = verifying(&db, invoices().schema(other.name()));
    let create = builder.protection_sql().await.unwrap().remove(0);
    db.sql(create.replace("AFTER", "BEFORE").replace("protect_", "protect_pre")).await;
    for db in [&db, &other] {
        let found = db.builder(db.pool().clone()).doctor().await.unwrap();
        assert!(found.warnings.concat().contains(WARNING), "{found:?}");
    }
}

async fn the_documented_queries_repair_the_wrong_row(db: InnoDb) {
    load_migrated(&db, 8).await;
    db.sql("CREATE TABLE other (at timestamp DEFAULT NOW(), n int DEFAULT (1 + 1))").await;
    fenced::<InnoDb>(&protect(&db, invoices()).await, ONE, INSERT).await.unwrap();
    let page = include_str!("../../../../migrations/upgrading.md");
    let queries = Vec::from_iter(page.split("```").filter_map(|it| it.strip_prefix("sql")));
    let columns = db.sql(queries[0]).await.values;
    assert!(matches!(&*columns, [it] if it[1].as_deref() == Some("gross")), "{columns:?}");
    let rows = db.sql(queries[1]).await.values;
    assert!(matches!(&*rows, [it] if it[0].as_deref() == Some("1")), "{rows:?}");
    db.sql(queries[2]).await;
    assert_eq!(db.int("SELECT gross FROM invoices WHERE id = 1").await, 119);
}
