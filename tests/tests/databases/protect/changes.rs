//! Protections while the user's schema changes, and beside those of another service.

use fence_tests::conformance;

use super::*;

conformance! { on postgres, sqlite, mysql, mariadb:
    a_renamed_column_stays_writable_or_is_reported,
    triggers_on_a_renamed_table_are_reported,
    a_second_lease_for_the_same_write_is_rejected,
    an_overlap_is_found_after_a_rename,
    an_installed_overlap_does_not_stop_a_restart,
}

mod keys {
    use super::*;
    conformance! { on postgres, sqlite: build_warns_of_foreign_key_actions }
}

fn audit() -> Protect {
    Protect::table("invoices").lease("audit")
}

async fn a_renamed_column_stays_writable_or_is_reported<D: TestDb>(db: D) {
    db.sql(INVOICES).await;
    let column = |name: &str| invoices().columns([name]);
    let rename = |from, to| db.sql(format!("ALTER TABLE invoices RENAME COLUMN {from} TO {to}"));
    protect(&db, column("status")).await;
    rename("status", "state").await;
    if D::NAME == "mysql" {
        let builder = verifying(&db, column("state")).migrate();
        follow_advice(&db, builder, "missing column \"status\"").await;
    }
    let fence = protect(&db, column("state")).await;
    fenced::<D>(&fence, ONE, &PAY.replace("status", "state")).await.unwrap();

    rename("state", "stage").await;
    verifying(&db, column("stage")).unprotect(column("state")).migrate().build().await.unwrap();
    db.sql("UPDATE invoices SET note = 'x'").await;
    assert_rejected(db.try_sql("UPDATE invoices SET stage = 'void'").await);
}

async fn triggers_on_a_renamed_table_are_reported<D: TestDb>(db: D) {
    db.sql(INVOICES).await;
    protect(&db, invoices()).await;
    let removing =
        |table| db.builder(db.pool().clone()).unprotect(Protect::table(table).lease(TEMPLATE));
    db.sql("ALTER TABLE invoices RENAME TO archive").await;
    assert!(warns(removing("invoices"), "DROP TRIGGER").await);
    db.sql(INVOICES).await;
    for table in ["invoices", "archive"] {
        assert!(warns(removing(table), "DROP TRIGGER").await);
    }
    assert_rejected(db.try_sql("DELETE FROM archive").await);

    let builder = || verifying(&db, invoices()).migrate();
    match D::NAME {
        "postgres" => drop_reported_triggers(&db, builder(), "archive").await,
        _ => follow_advice(&db, builder(), "archive").await,
    }
    assert!(!warns(builder(), "DROP TRIGGER").await);
    assert_rejected(db.try_sql(PAY).await);
    db.sql("DELETE FROM archive").await;
}

async fn a_second_lease_for_the_same_write_is_rejected<D: TestDb>(db: D) {
    for (first, second, prefix) in [
        (invoices(), audit().columns(["status"]), ""),
        (invoices().columns(["status"]), audit(), ""),
        (invoices().columns(["id", "status"]), audit().columns(["note", "status"]), ""),
        (invoices(), invoices().columns(["status"]), "other_"),
    ] {
        db.sql(INVOICES).await;
        let fence = protect(&db, first).await;
        let second = verifying(&db, second).table_prefix(prefix).second_fence().migrate();
        assert_build_fails(second, "another lease").await;
        fenced::<D>(&fence, ONE, PAY).await.unwrap();
        db.sql("DROP TABLE invoices").await;
    }
    // A placeholder is not a protected column, and protections of one lease may overlap.
    db.sql(INVOICES).await;
    protect(&db, invoices().columns(["status"]).inserts()).await;
    protect(&db, audit().columns(["tenant"]).deletes()).await;
    protect(&db, invoices().columns(["note", "status"])).await;
}

async fn an_overlap_is_found_after_a_rename<D: TestDb>(db: D) {
    db.sql(INVOICES).await;
    protect(&db, invoices().columns(["status"])).await;
    // MySQL's triggers survive only a change of case.
    let name = if D::NAME == "mysql" { "STATUS" } else { "state" };
    db.sql(format!("ALTER TABLE invoices RENAME COLUMN status TO {name}")).await;
    db.sql("ALTER TABLE invoices RENAME TO bills").await;
    let column = |name| Protect::table("bills").columns([name]).lease("audit");
    protect(&db, column("note")).await;
    follow_advice(&db, verifying(&db, column(name)).migrate(), "another lease").await;
    let fence = protect(&db, column(name)).await;
    fenced::<D>(&fence, "audit", &format!("UPDATE bills SET {name} = 'x'")).await.unwrap();
}

async fn an_installed_overlap_does_not_stop_a_restart<D: TestDb>(db: D) {
    db.sql(INVOICES).await;
    let second = verifying(&db, audit().columns(["note"])).protection_sql().await.unwrap();
    protect(&db, invoices()).await;
    db.sql(second.last().unwrap()).await;
    assert!(warns(verifying(&db, invoices()).migrate(), "does not declare").await);
}

async fn build_warns_of_foreign_key_actions<D: TestDb>(db: D) {
    db.sql(INVOICES).await;
    let all = || Protect::table("t").lease("a");
    for (action, protection, is_reported) in [
        ("ON DELETE SET NULL", all(), true),
        ("ON DELETE SET DEFAULT", all().columns(["id"]), true),
        ("ON DELETE CASCADE", all().columns(["n"]).deletes(), true),
        ("ON UPDATE CASCADE", all(), true),
        ("ON DELETE CASCADE", all().columns(["id"]), false),
        ("ON DELETE SET NULL", all().columns(["n"]), false),
        ("ON DELETE SET NULL", all().allow_cascades(), false),
        ("ON DELETE RESTRICT", all(), false),
    ] {
        db.sql(format!("CREATE TABLE t (n int, id int REFERENCES invoices (id) {action})")).await;
        let fragment = if is_reported { action } else { "foreign key" };
        let warned = warns(verifying(&db, protection.clone()).migrate(), fragment).await;
        assert_eq!(warned, is_reported, "{action}, {protection:?}");
        db.sql("DROP TABLE t").await;
    }
}
