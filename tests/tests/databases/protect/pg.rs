//! COPY, partitions, inheritance and disabled triggers on PostgreSQL.

use fence_tests::{app::eventually, conformance, servers::PostgresDb};

use super::*;

conformance! { on postgres:
    copy_and_truncate_need_the_lease,
    partitions_are_protected,
    inheriting_tables_are_protected,
    a_detached_partition_can_be_truncated,
    a_partition_and_its_parent_need_the_same_lease,
    a_table_of_the_same_name_in_another_schema_is_not_reported,
    ddl_outwaits_autovacuum_without_blocking_writes,
    the_trigger_privilege_is_enough_to_install,
    build_reports_triggers_that_would_not_fire,
    the_hook_selects_the_schema_and_the_login_role_installs,
}

const PARTITIONED: &str = "
    CREATE TABLE invoices (id int, tenant int, status text) PARTITION BY LIST (id);
    CREATE TABLE one PARTITION OF invoices FOR VALUES IN (1);
    INSERT INTO invoices VALUES (1, 1, 'new')";

async fn copy_and_truncate_need_the_lease(db: PostgresDb) {
    db.sql(INVOICES).await;
    let fence = protect(&db, Protect::table("invoices").lease("a")).await;
    let mut conn = db.connect("loader").await;
    let mut copy = conn.copy_in_raw("COPY invoices (id) FROM STDIN").await.unwrap();
    copy.send(&b"3\n"[..]).await.unwrap();
    assert_rejected(Err(copy.finish().await.unwrap_err().into()));
    assert_rejected(db.try_sql("TRUNCATE invoices").await);
    fenced::<PostgresDb>(&fence, "a", "TRUNCATE invoices").await.unwrap();
}

async fn partitions_are_protected(db: PostgresDb) {
    db.sql(PARTITIONED).await;
    let fence = protect(&db, invoices()).await;
    db.sql("CREATE TABLE two PARTITION OF invoices FOR VALUES IN (2)").await;
    for sql in [PAY, "TRUNCATE one", "DELETE FROM one", "INSERT INTO two VALUES (2, 1)"] {
        assert_rejected(db.try_sql(sql).await);
    }
    assert!(warns(verifying(&db, invoices()), "missing trigger fence_protect_truncate").await);
    assert!(!warns(verifying(&db, invoices()).migrate(), "WARN").await);
    assert_rejected(db.try_sql("TRUNCATE two").await);

    // PostgreSQL 12 has no BEFORE row triggers on partitioned tables.
    if db.int("SELECT current_setting('server_version_num')").await < 130_000 {
        return;
    }
    let status = || verifying(&db, invoices().columns(["status"]));
    status().unprotect(invoices()).migrate().build().await.unwrap();
    let moving = "UPDATE invoices SET id = 2, status = 'paid'";
    assert_rejected(db.try_sql(moving).await);
    fenced::<PostgresDb>(&fence, ONE, moving).await.unwrap();
    db.sql("UPDATE invoices SET id = 1; ALTER TABLE two DISABLE TRIGGER ALL").await;
    assert_build_fails(status(), "\"two\" ENABLE TRIGGER").await;
}

async fn inheriting_tables_are_protected(db: PostgresDb) {
    db.sql(INVOICES).await;
    protect(&db, invoices()).await;
    db.sql("CREATE TABLE child () INHERITS (invoices); INSERT INTO child VALUES (3, 1)").await;
    assert_build_fails(verifying(&db, invoices()), "\"child\"").await;
    protect(&db, invoices()).await;
    assert_rejected(db.try_sql("DELETE FROM invoices WHERE id = 3").await);
}

async fn build_reports_triggers_that_would_not_fire(db: PostgresDb) {
    db.sql(INVOICES).await;
    let status = || invoices().columns(["status"]);
    protect(&db, status()).await;
    let name = db.text("SELECT tgname::text FROM pg_trigger").await.unwrap();
    let function = "CREATE OR REPLACE FUNCTION fence_reject_v1() RETURNS trigger LANGUAGE plpgsql";
    for (sql, fragment) in [
        (format!("ALTER TABLE invoices DISABLE TRIGGER {name}"), "disabled"),
        (format!("ALTER TABLE invoices ENABLE REPLICA TRIGGER {name}"), "disabled"),
        (format!("{function} AS 'BEGIN RETURN NEW; END'"), "was changed"),
    ] {
        db.sql(sql).await;
        follow_advice(&db, verifying(&db, status()).migrate(), fragment).await;
        assert_rejected(db.try_sql(PAY).await);
    }
    let pool = pool_with(&db, "SET session_replication_role = replica");
    assert_build_fails(Fence::builder(pool).protect(status()), "session_replication_role").await;
}

async fn the_hook_selects_the_schema_and_the_login_role_installs(db: PostgresDb) {
    db.fence().await;
    db.sql(format!("{INVOICES}; CREATE SCHEMA app")).await;
    db.sql("CREATE TABLE app.invoices AS TABLE invoices").await;
    let grants = [&GRANTS[..], &["USAGE ON SCHEMA app", "SELECT, UPDATE ON app.invoices"]].concat();
    let (role, _) = create_user(&db, &grants).await;
    let pool = pool_with(&db, format!("SET ROLE {role}; SET search_path = app").leak());
    let fence = db.builder(pool).schema("public").protect(invoices()).build().await.unwrap();
    fenced::<PostgresDb>(&fence, ONE, PAY).await.unwrap();
    assert_rejected(db.try_sql("DELETE FROM app.invoices").await);
    db.sql(PAY).await;
    drop_user(&db, &role).await;
}

async fn a_detached_partition_can_be_truncated(db: PostgresDb) {
    db.sql(PARTITIONED).await;
    protect(&db, invoices()).await;
    let detach = "ALTER TABLE invoices DETACH PARTITION one";
    db.sql(format!("{detach}; TRUNCATE one")).await;
    db.sql("ALTER TABLE invoices ATTACH PARTITION one FOR VALUES IN (1)").await;
    assert_rejected(db.try_sql("TRUNCATE one").await);
    db.sql(detach).await;
    drop_reported_triggers(&db, verifying(&db, invoices()), "one").await;

    // Format 5 gave a partition the same trigger as its parent.
    db.sql("ALTER TABLE invoices ATTACH PARTITION one FOR VALUES IN (1)").await;
    let pinned = include_str!("../../../fixtures/protect/postgres.txt").rsplit(";\n").next();
    db.sql(pinned.unwrap().replace(".\"invoices\"", ".one")).await;
    assert!(!warns(verifying(&db, invoices()), "fence_protect_truncate").await);

    db.sql("CREATE TABLE two PARTITION OF invoices FOR VALUES IN (2)").await;
    protect(&db, invoices()).await;
    db.sql("DROP TABLE two; DROP TABLE invoices").await;
}

async fn a_partition_and_its_parent_need_the_same_lease(db: PostgresDb) {
    let partition = || Protect::table("one").lease("a");
    for (first, second) in [(invoices(), partition()), (partition(), invoices())] {
        db.sql(PARTITIONED).await;
        protect(&db, first).await;
        assert_build_fails(verifying(&db, second).migrate(), "another lease").await;
        db.sql("DROP TABLE invoices").await;
    }
}

async fn a_table_of_the_same_name_in_another_schema_is_not_reported(db: PostgresDb) {
    db.sql(format!("{INVOICES}; CREATE SCHEMA b; SET LOCAL search_path = b; {PARTITIONED}")).await;
    protect(&db, invoices().schema("b")).await;
    assert!(!warns(verifying(&db, invoices()).migrate(), "DROP TRIGGER").await);
}

/// A session stands in for autovacuum, which yields once a lock wait exceeds `deadlock_timeout`.
async fn ddl_outwaits_autovacuum_without_blocking_writes(db: PostgresDb) {
    db.sql(PARTITIONED).await;
    let mut vacuum = db.session("vacuum").await;
    let long_waits = "SELECT count(*) FROM pg_locks JOIN pg_stat_activity USING (pid)
        WHERE datname = current_database() AND relation = 'one'::regclass AND NOT granted
          AND clock_timestamp() - query_start > current_setting('deadlock_timeout')::interval";
    let builder = || db.builder(db.pool().clone());
    for builder in [builder().protect(invoices()), builder().unprotect(invoices())] {
        vacuum.ok("BEGIN; LOCK one IN SHARE UPDATE EXCLUSIVE MODE").await;
        tokio::join!(async { builder.build().await.unwrap() }, async {
            eventually("autovacuum would yield", async || db.int(long_waits).await > 0).await;
            db.sql("BEGIN; LOCK invoices IN ROW EXCLUSIVE MODE NOWAIT; COMMIT").await;
            vacuum.ok("COMMIT").await
        });
    }
}

async fn the_trigger_privilege_is_enough_to_install(db: PostgresDb) {
    db.sql(INVOICES).await;
    db.fence().await;
    let grants = [&GRANTS[..], &["TRIGGER ON invoices", "CREATE ON SCHEMA public"]].concat();
    let (user, pool) = create_user(&db, &grants).await;
    db.builder(pool).protect(invoices()).build().await.unwrap();
    assert_rejected(db.try_sql(PAY).await);
    drop_user(&db, &user).await;
}
