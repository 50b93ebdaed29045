//! What triggers cannot stop on MySQL and MariaDB, and their definers.

use fence_runtime::Isolation;
use fence_tests::{conformance, servers::InnoDb};

use super::*;

conformance! { on mysql, mariadb:
    build_reports_writes_that_no_trigger_stops,
    writes_fail_once_the_definer_is_dropped,
    a_restore_without_the_definer_is_reported,
    a_hidden_column_is_not_reported_as_missing,
    ambiguous_placeholder_types_are_reported,
    a_trigger_does_not_deadlock_with_a_waiting_revocation,
    each_statement_of_a_message_or_procedure_is_checked,
    a_write_in_a_raw_transaction_locks_the_lease,
    a_handler_in_a_function_can_keep_a_rejected_write,
    computed_columns_do_not_reject_a_correct_write,
    upserts_of_existing_rows_keep_working,
}

async fn upserts_of_existing_rows_keep_working(db: InnoDb) {
    db.sql(INVOICES).await;
    let upsert = "INSERT INTO invoices (id) VALUES (1) ON DUPLICATE KEY UPDATE note = 'x'";
    let status = || invoices().columns(["status"]);
    protect(&db, status().inserts()).await;
    db.sql(upsert).await;

    let fence = protect(&db, invoices()).await;
    assert_rejected(db.try_sql(upsert).await);
    fenced::<InnoDb>(&fence, ONE, upsert).await.unwrap();
    assert_rejected(fenced::<InnoDb>(&fence, ONE, "INSERT INTO invoices (id) VALUES (3)").await);
}

/// The manual states this limit. Only a BEFORE trigger could stop the write.
async fn a_handler_in_a_function_can_keep_a_rejected_write(db: InnoDb) {
    let writes = "DECLARE CONTINUE HANDLER FOR SQLEXCEPTION BEGIN END;
        INSERT INTO invoices VALUES (3, 1, 'new', '');
        UPDATE invoices SET status = 'paid' WHERE id = 1;
        DELETE FROM invoices WHERE id = 2;";
    db.sql(format!(
        "{INVOICES};
         CREATE FUNCTION swallows() RETURNS int DETERMINISTIC BEGIN {writes} RETURN 1; END"
    ))
    .await;
    protect(&db, invoices()).await;
    db.sql("SELECT swallows()").await;
    let rows = "SELECT GROUP_CONCAT(id, status ORDER BY id) FROM invoices";
    assert_eq!(db.text(rows).await.unwrap(), "1paid,3new");
}

async fn computed_columns_do_not_reject_a_correct_write(db: InnoDb) {
    for kind in ["STORED", "VIRTUAL"] {
        db.sql(format!(
            "DROP TABLE IF EXISTS orders; CREATE TABLE orders (
                id int AUTO_INCREMENT PRIMARY KEY, n int, twice int AS (2 * n) {kind}, note text)"
        ))
        .await;
        let orders = Protect::table("orders").lease("order:{id}:{twice}");
        protect(&db, orders.clone().only_inserts()).await;
        let fence = protect(&db, orders.columns(["twice", "n"]).deletes()).await;
        let insert = "INSERT INTO orders (n) VALUES (2)";
        fenced::<InnoDb>(&fence, "order:1:4", insert).await.unwrap();
        assert_rejected(fenced::<InnoDb>(&fence, "order:1:4", insert).await);
        db.sql("UPDATE orders SET note = 'not protected'").await;
        fenced::<InnoDb>(&fence, "order:1:4", "DELETE FROM orders").await.unwrap();
    }
}

async fn a_trigger_does_not_deadlock_with_a_waiting_revocation(db: InnoDb) {
    db.sql(INVOICES).await;
    let mut owner = open_transaction(&db, &protect(&db, invoices()).await).await;
    owner.ok(Act::Commit).await;
    let mut operator = db.session("operator").await;
    for level in [Isolation::ReadCommitted, Isolation::RepeatableRead] {
        owner.ok(Act::Begin(TxOptions::new().isolation(level))).await;
        let mut raise = operator.start("BEGIN; UPDATE fenced_job_leases SET fence_token = 2");
        raise.blocked().await;
        owner.ok(Act::Sql(PAY.into())).await;
        owner.ok(Act::Commit).await;
        raise.ok().await;
        operator.ok("ROLLBACK").await;
    }
    owner.end().await.unwrap();
}

/// A trigger skips its query while the statement's start time is the same.
async fn each_statement_of_a_message_or_procedure_is_checked(db: InnoDb) {
    let twice = format!("{PAY}; SET @fence_held_token = 0; {PAY}");
    db.sql(format!("{INVOICES}; CREATE PROCEDURE twice() BEGIN {twice}; END")).await;
    let fence = protect(&db, invoices()).await;
    for sql in [&twice, "CALL twice()"] {
        assert_rejected(fenced::<InnoDb>(&fence, ONE, sql).await);
    }
}

async fn build_reports_writes_that_no_trigger_stops(db: InnoDb) {
    db.sql(format!("{INVOICES}; ALTER TABLE invoices ENGINE = MyISAM")).await;
    follow_advice(&db, verifying(&db, invoices()).migrate(), "MyISAM").await;
    assert!(!warns(verifying(&db, invoices()).migrate(), "TRUNCATE").await);

    let grants = [&GRANTS[..], &["SELECT, UPDATE, TRIGGER ON invoices"]].concat();
    let (user, pool) = create_user(&db, &grants).await;
    let service = || fence_tests::builder(pool.clone()).protect(invoices());
    assert!(!warns(service(), "TRUNCATE").await);
    sqlx::raw_sql("TRUNCATE invoices").execute(&pool).await.unwrap_err();
    for object in ["invoices", "*"] {
        db.sql(format!("GRANT DROP ON {object} TO {user}")).await;
        assert!(warns(service(), "TRUNCATE").await);
        db.sql(format!("REVOKE DROP ON {object} FROM {user}")).await;
    }
    db.sql(
        "CREATE TABLE tenants (id int PRIMARY KEY); INSERT INTO tenants VALUES (1), (2);
         ALTER TABLE invoices ADD FOREIGN KEY (tenant) REFERENCES tenants (id) ON DELETE CASCADE",
    )
    .await;
    assert_build_fails(service(), "allow_cascades").await;
    drop_user(&db, &user).await;
}

async fn writes_fail_once_the_definer_is_dropped(db: InnoDb) {
    // With the binary log on, only an administrator may create triggers.
    let needs_super = "SELECT @@log_bin AND NOT @@log_bin_trust_function_creators";
    db.sql(format!("{INVOICES}; ALTER TABLE invoices PARTITION BY HASH (id) PARTITIONS 2")).await;
    let fence = db.fence().await;
    let grants = [&GRANTS[..], &["SELECT, TRIGGER ON invoices"]].concat();
    let (user, pool) = create_user(&db, &grants).await;
    let installer = db.builder(pool).protect(invoices());
    if db.int(needs_super).await == 1 {
        assert_build_fails(installer, "because the binary log is on").await;
        return drop_user(&db, &user).await;
    }
    installer.build().await.unwrap();
    fenced::<InnoDb>(&fence, ONE, PAY).await.unwrap();
    assert_rejected(db.try_sql("UPDATE invoices SET id = 4 WHERE id = 1").await);
    drop_user(&db, &user).await;
    assert_eq!(db.try_sql(PAY).await.unwrap_err().code, "1449");
    db.builder(db.pool().clone()).unprotect(invoices()).build().await.unwrap();
    fenced::<InnoDb>(&protect(&db, invoices()).await, ONE, PAY).await.unwrap();
}

async fn a_restore_without_the_definer_is_reported(db: InnoDb) {
    db.sql(INVOICES).await;
    let fence = db.fence().await;
    let restore = async |definer: &str| {
        for sql in verifying(&db, invoices()).protection_sql().await.unwrap() {
            db.sql(sql.replacen("CREATE", &format!("CREATE DEFINER = {definer}"), 1)).await;
        }
    };
    restore("fence_missing@'%'").await;
    let grants = [&GRANTS[..], &["SELECT, TRIGGER ON invoices"]].concat();
    let (user, pool) = create_user(&db, &grants).await;
    let service = || fence_tests::builder(pool.clone()).protect(invoices());
    let grant = "SELECT (User, Host) ON mysql.user";
    assert!(warns(service(), grant).await);
    db.sql(format!("GRANT {grant} TO {user}")).await;
    follow_advice(&db, service(), "missing user \"fence_missing@%\"").await;

    // The server matches a definer's host against the account's pattern.
    restore(&format!("{user}@app")).await;
    fenced::<InnoDb>(&fence, ONE, PAY).await.unwrap();
    assert!(!warns(service(), grant).await);

    db.builder(db.pool().clone()).unprotect(invoices()).build().await.unwrap();
    db.sql(format!("REVOKE {grant} FROM {user}")).await;
    restore(&user).await;
    assert!(!warns(service(), grant).await);
    db.sql("DROP TABLE invoices").await;
    drop_user(&db, &user).await;
}

async fn a_hidden_column_is_not_reported_as_missing(db: InnoDb) {
    db.sql(INVOICES).await;
    let status = || invoices().columns(["status"]);
    protect(&db, status()).await;
    protect(&db, invoices().columns(["note"])).await;
    let grants = [&GRANTS[..], &["SELECT (tenant, status), TRIGGER ON invoices"]].concat();
    let (user, pool) = create_user(&db, &grants).await;
    fence_tests::builder(pool).protect(status()).build().await.unwrap();
    drop_user(&db, &user).await;
}

async fn ambiguous_placeholder_types_are_reported(db: InnoDb) {
    for (kind, fragment, lease) in [
        ("varbinary(16)", "BINARY(16)", ONE),
        ("int(3) zerofill", "ZEROFILL", "tenant:001:billing"),
    ] {
        db.sql(INVOICES).await;
        let format_5 = verifying(&db, invoices()).protection_sql().await.unwrap();
        db.sql(format!("ALTER TABLE invoices MODIFY tenant {kind}")).await;
        assert_build_fails(verifying(&db, invoices()).migrate(), fragment).await;
        protect(&db, Protect::table("invoices").columns(["tenant"]).lease("a")).await;

        // Installed triggers work for some lease names, so they stay valid.
        for sql in format_5 {
            db.sql(sql).await;
        }
        assert!(warns(verifying(&db, invoices()), fragment).await);
        fenced::<InnoDb>(&db.fence().await, lease, PAY).await.unwrap();
        db.sql("DROP TABLE invoices").await;
    }
}

async fn a_write_in_a_raw_transaction_locks_the_lease(db: InnoDb) {
    db.sql(INVOICES).await;
    let mut owner = open_transaction(&db, &protect(&db, invoices()).await).await;
    // At REPEATABLE READ, the server may lock what a trigger reads even without being asked to.
    let begin = "SET TRANSACTION ISOLATION LEVEL READ COMMITTED; START TRANSACTION READ WRITE";
    owner.ok(Act::Raw(format!("ROLLBACK; {begin}; {PAY}"))).await;
    let mut successor = db.session("successor").await;
    let mut takeover = successor.start("UPDATE fenced_job_leases SET fence_token = 2");
    takeover.blocked().await;
    owner.ok(Act::Raw("COMMIT".into())).await;
    takeover.ok().await;
    owner.abort().await;
}
