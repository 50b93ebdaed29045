//! Installing, verifying, replacing and removing triggers.

use std::time::Duration;

use fence_tests::{
    app::eventually,
    conformance,
    parked::{Parked, renewals},
};
use futures_util::future::try_join_all;

use super::*;

conformance! { on postgres, pgbouncer, sqlite, mysql, mariadb:
    replicas_install_together,
    printed_sql_protects_a_running_service,
    build_reports_unknown_names_and_later_migrations,
    replacing_and_removing_are_explicit,
}

mod servers {
    use super::*;
    conformance! { on postgres, mysql, mariadb:
        a_busy_table_is_retried_while_writes_and_renewals_pass,
        a_table_in_another_schema_is_protected,
        a_service_role_verifies_and_writes,
        the_wait_for_a_busy_table_ends,
    }
}

async fn replicas_install_together<D: TestDb>(db: D) {
    db.sql(INVOICES).await;
    db.fence().await;
    try_join_all((0..4).map(|_| verifying(&db, invoices()).migrate().build())).await.unwrap();
    assert_rejected(db.try_sql(PAY).await);
}

async fn printed_sql_protects_a_running_service<D: TestDb>(db: D) {
    db.fence().await;
    db.sql(INVOICES).await;
    let unaware = db.verifier(db.pool().clone()).build().await.unwrap();
    let mut owner = open_transaction(&db, &unaware).await;
    owner.ok(Act::Terminal(PAY.into())).await;
    owner.ok(Act::Commit).await;

    let builder = || verifying(&db, invoices().columns(["status"]).inserts().deletes());
    let statements = builder().protection_sql().await.unwrap();
    // A release that generates other SQL would report every installed trigger as different.
    let pinned = format!("{}/fixtures/protect/{}.txt", env!("CARGO_MANIFEST_DIR"), D::NAME);
    let printed = statements.join(";\n");
    let pinned = std::fs::read_to_string(pinned).unwrap();
    let bare = |sql: &str| sql.replace(char::is_whitespace, "");
    assert!(bare(&printed) == bare(&pinned), "{printed}");
    for sql in statements {
        assert_build_fails(builder(), "create the missing").await;
        db.sql(sql).await;
    }
    builder().build().await.unwrap();
    assert!(builder().protection_sql().await.unwrap().is_empty());
    let void = "UPDATE invoices SET status = 'void' WHERE id = 1";
    assert_rejected(db.try_sql(void).await);
    owner.ok(Act::Execute(void.into())).await;
    owner.ok(Act::Execute(PAY.into())).await;
    owner.end().await.unwrap();
}

async fn build_reports_unknown_names_and_later_migrations<D: TestDb>(db: D) {
    db.sql(format!("{INVOICES}; CREATE VIEW ids AS SELECT id FROM invoices")).await;
    for (protection, fragment) in [
        (Protect::table("invoice").lease("a"), "\"invoice\": it was not found"),
        (invoices().schema("nowhere"), "not found"),
        (Protect::table("ids").lease("a"), "not a base table"),
        (Protect::table("fenced_job_leases").lease("a"), "belongs to fence"),
        (invoices().columns(["state"]), "no column \"state\""),
        (Protect::table("invoices").lease("{org}"), "no column \"org\""),
    ] {
        assert_build_fails(verifying(&db, protection).migrate(), fragment).await;
    }
    let builder = || verifying(&db, invoices().columns(["status"]));
    builder().migrate().build().await.unwrap();
    db.sql("DROP VIEW ids; ALTER TABLE invoices ADD COLUMN cents int").await;
    builder().build().await.unwrap();

    db.sql("ALTER TABLE invoices RENAME COLUMN status TO old_status").await;
    db.sql("ALTER TABLE invoices ADD COLUMN status text").await;
    // MySQL's triggers keep the name; the others follow the column.
    if D::NAME != "mysql" {
        follow_advice(&db, builder().migrate(), "different trigger").await;
    }
    builder().migrate().build().await.unwrap();
    assert_rejected(db.try_sql(PAY).await);

    db.sql(format!("DROP TABLE invoices; {INVOICES}")).await;
    assert_build_fails(builder(), "missing trigger").await;
    let sql = builder().protection_sql().await.unwrap().remove(0);
    db.sql(sql.replace("AFTER", "BEFORE")).await;
    follow_advice(&db, builder().migrate(), "different trigger").await;
    builder().migrate().build().await.unwrap();
    assert_rejected(db.try_sql(PAY).await);
}

async fn replacing_and_removing_are_explicit<D: TestDb>(db: D) {
    db.sql(INVOICES).await;
    let fence = protect(&db, invoices()).await;
    let new = Protect::table("invoices").lease("billing");
    assert_build_fails(verifying(&db, new.clone()).migrate(), "different trigger").await;
    db.fence().await;
    assert_rejected(db.try_sql(PAY).await);

    let mistyped = db.verifier(db.pool().clone()).unprotect(new.clone()).migrate();
    assert!(super::warns(mistyped, "matches no trigger").await);

    let replacing = || verifying(&db, new.clone()).unprotect(invoices());
    for sql in replacing().protection_sql().await.unwrap() {
        db.sql(sql).await;
        assert_rejected(db.try_sql(PAY).await);
    }
    replacing().migrate().build().await.unwrap();
    assert_rejected(fenced::<D>(&fence, ONE, PAY).await);
    fenced::<D>(&fence, "billing", PAY).await.unwrap();

    let removing = || db.verifier(db.pool().clone()).unprotect(new.clone());
    assert_build_fails(removing(), "drop the trigger").await;
    removing().migrate().build().await.unwrap();
    db.sql(format!("{PAY}; DROP TABLE invoices")).await;
    removing().build().await.unwrap();
}

async fn a_busy_table_is_retried_while_writes_and_renewals_pass<D: TestDb>(db: D) {
    db.sql(INVOICES).await;
    let fence = db.fence().await;
    let mut owner = open_transaction(&db, &fence).await;
    owner.ok(Act::Sql(PAY.into())).await;
    let parked = Parked::for_good(&fence, "renewed").await;
    let log = Log::default();
    tokio::join!(log.of(protect(&db, invoices())), async {
        eventually("the DDL times out", async || log.contains("retrying")).await;
        db.sql("UPDATE invoices SET note = 'x' WHERE id = 2").await;
        renewals(&fence, "renewed", 2).await;
        owner.ok(Act::Commit).await
    });
    assert_rejected(db.try_sql(PAY).await);
    owner.end().await.unwrap();
    parked.end().await;
}

async fn the_wait_for_a_busy_table_ends<D: TestDb>(db: D) {
    db.sql(INVOICES).await;
    let mut other = db.session("other").await;
    other.ok(format!("BEGIN; {PAY}")).await;
    fence_tests::witness::real_time(&db, Duration::from_secs(5)).await;
    let pool = sqlx::pool::PoolOptions::new().acquire_timeout(Duration::from_secs(5));
    let builder = db.builder(pool.connect_lazy_with(db.options("pool"))).protect(invoices());
    assert_build_fails(builder, "kept the table locked").await;
}

async fn a_table_in_another_schema_is_protected<D: TestDb>(db: D) {
    let schema = format!("fence_{:016x}", fastrand::u64(..));
    let there = |sql: &str| sql.replace("invoices", &format!("{schema}.invoices"));
    db.sql(format!("{INVOICES}; CREATE SCHEMA {schema}; {}", there(INVOICES))).await;
    let fence = protect(&db, invoices().schema(&schema)).await;
    db.sql(PAY).await;
    assert_rejected(db.try_sql(there(PAY)).await);
    fenced::<D>(&fence, ONE, &there(PAY)).await.unwrap();

    let other =
        verifying(&db, invoices()).schema(&schema).second_fence().migrate().build().await.unwrap();
    fenced::<D>(&other, ONE, PAY).await.unwrap();
    assert_rejected(fenced::<D>(&other, ONE, &there(PAY)).await);
    if D::NAME == "mysql" {
        let both = format!(
            "UPDATE invoices a JOIN {schema}.invoices b USING (id)
                SET a.note = 'x', b.note = 'x' WHERE id = 1"
        );
        let answers =
            [fenced::<D>(&fence, ONE, &both).await, fenced::<D>(&other, ONE, &both).await];
        db.sql(format!("DROP SCHEMA {schema}")).await;
        answers.into_iter().for_each(assert_rejected);
    }
}

async fn a_service_role_verifies_and_writes<D: TestDb>(db: D) {
    db.sql(INVOICES).await;
    db.fence().await;
    let grants = [&GRANTS[..], &["SELECT, UPDATE ON invoices"]].concat();
    let (user, pool) = create_user(&db, &grants).await;
    let service = || fence_tests::builder(pool.clone()).protect(invoices()).migrate();
    if D::NAME == "postgres" {
        assert_build_fails(service(), "lacks a privilege").await;
    }
    protect(&db, invoices()).await;
    if D::NAME == "mysql" {
        assert_build_fails(service(), "GRANT TRIGGER").await;
        db.sql(format!("GRANT TRIGGER ON invoices TO {user}")).await;
    }
    fenced::<D>(&service().build().await.unwrap(), ONE, PAY).await.unwrap();
    // A role without access to fence's tables gets the same error.
    db.sql(format!("REVOKE {} FROM {user}", GRANTS[0])).await;
    assert_rejected(D::run(&mut pool.acquire().await.unwrap(), PAY).await);
    drop_user(&db, &user).await;
}
