//! Which statements, rows and columns a protection covers.

use fence_tests::conformance;

use super::*;

conformance! { on postgres, sqlite, mysql, mariadb:
    every_statement_needs_the_lease_of_each_row,
    columns_can_belong_to_different_leases,
    placeholders_are_compared_as_bytes,
    names_stay_data,
    the_users_triggers_cannot_change_a_protected_column,
    cascades_are_rejected_or_reported,
    an_operator_can_repair_data,
}

async fn every_statement_needs_the_lease_of_each_row<D: TestDb>(db: D) {
    db.sql(INVOICES).await;
    let fence = protect(&db, invoices()).await;
    let before = db.sql("SELECT * FROM invoices ORDER BY id").await.values;
    let common = [
        "UPDATE invoices SET note = 'x'",
        "UPDATE invoices SET tenant = 2 WHERE id = 1",
        "UPDATE invoices SET tenant = 1 WHERE id = 2",
        "UPDATE invoices SET tenant = NULL WHERE id = 1",
        "INSERT INTO invoices (id, tenant) VALUES (3, 1), (4, 2)",
        "INSERT INTO invoices (id, tenant) VALUES (3, 1), (4, NULL)",
        "DELETE FROM invoices",
    ];
    let upsert = "INSERT INTO invoices VALUES (2, 1, '', '') ON CONFLICT (id) DO UPDATE SET id = 5";
    let special = match D::NAME {
        "postgres" => vec![upsert, "TRUNCATE invoices"],
        "sqlite" => vec![
            upsert,
            "REPLACE INTO invoices VALUES (2, 2, '', '')",
            "UPDATE OR IGNORE invoices SET note = 'x'",
            "UPDATE OR FAIL invoices SET note = 'x'",
        ],
        _ => vec![
            "INSERT INTO invoices VALUES (2, 1, '', '') ON DUPLICATE KEY UPDATE note = 'x'",
            "REPLACE INTO invoices VALUES (2, 1, '', '')",
            "INSERT IGNORE INTO invoices VALUES (3, 2, '', '')",
            "UPDATE IGNORE invoices JOIN (SELECT 1) one SET note = 'x'",
            "DELETE IGNORE FROM invoices",
        ],
    };
    for sql in common.into_iter().chain(special) {
        println!("{sql}");
        assert_rejected(db.try_sql(sql).await);
        assert_rejected(fenced::<D>(&fence, ONE, sql).await);
    }
    assert_eq!(db.sql("SELECT * FROM invoices ORDER BY id").await.values, before);
    let insert = "INSERT INTO invoices (id, tenant) VALUES (3, 1)";
    for sql in [PAY, insert, "DELETE FROM invoices WHERE id = 1"] {
        assert_eq!(fenced::<D>(&fence, ONE, sql).await.unwrap().rows, 1);
    }
}

/// A text type that ignores case.
async fn caseless<D: TestDb>(db: &D) -> &'static str {
    match D::NAME {
        "postgres" => {
            let options = "provider = icu, locale = 'und-u-ks-level2', deterministic = false";
            match db.try_sql(format!("CREATE COLLATION caseless ({options})")).await {
                // The server was built without ICU.
                Err(error) if error.code == "0A000" => "text",
                created => created.map(|_| "text COLLATE caseless").unwrap(),
            }
        }
        "sqlite" => "text COLLATE NOCASE",
        _ => "text CHARACTER SET latin1",
    }
}

async fn columns_can_belong_to_different_leases<D: TestDb>(db: D) {
    let text = caseless(&db).await;
    db.sql(format!("CREATE TABLE t (id int PRIMARY KEY, status {text}, doc json, note text)"))
        .await;
    let status = Protect::table("t").columns(["status"]).lease("a");
    let doc = Protect::table("t").columns(["doc"]).lease("b");
    let fence =
        verifying(&db, status.clone()).protect(doc.clone()).migrate().build().await.unwrap();
    let insert = "INSERT INTO t VALUES (1, 'new', '[]', '')";
    db.sql(format!("{insert}; DELETE FROM t; {insert}")).await;
    db.sql("UPDATE t SET note = 'x', status = 'new', doc = '[]'").await;
    let upsert = match D::NAME {
        "mysql" => "ON DUPLICATE KEY UPDATE",
        _ => "ON CONFLICT (id) DO UPDATE SET",
    };
    for value in ["'NEW'", "'NEW '", "NULL", "''"] {
        let sql = format!("UPDATE t SET status = {value}");
        assert_rejected(db.try_sql(&sql).await);
        assert_rejected(db.try_sql(format!("{insert} {upsert} status = {value}")).await);
        assert_rejected(fenced::<D>(&fence, "b", &sql).await);
        fenced::<D>(&fence, "a", &sql).await.unwrap();
    }
    assert_rejected(fenced::<D>(&fence, "a", "UPDATE t SET doc = '[1]'").await);
    fenced::<D>(&fence, "b", "UPDATE t SET doc = '[1]'").await.unwrap();

    // A replica that knows only one of the protections still starts.
    assert!(warns(verifying(&db, status.clone()), "does not declare").await);
    verifying(&db, status.inserts()).protect(doc.deletes()).migrate().build().await.unwrap();
    for (lease, sql) in [("b", "DELETE FROM t"), ("a", insert)] {
        assert_rejected(db.try_sql(sql).await);
        fenced::<D>(&fence, lease, sql).await.unwrap();
    }
}

async fn placeholders_are_compared_as_bytes<D: TestDb>(db: D) {
    const UUID: &str = "0a1b2c3d-4e5f-4a7b-8c9d-0e1f2a3b4c5d";
    let (quoted, blob) = (format!("'{UUID}'"), format!("X'{}'", UUID.replace('-', "")));
    let (binary, stored) = match D::NAME {
        "postgres" => ("uuid", &quoted),
        "sqlite" => ("blob", &blob),
        _ => ("binary(16)", &blob),
    };
    let has_uuid = db.is_mariadb() && db.try_sql("SELECT CAST(NULL AS uuid)").await.is_ok();
    let (uuid, text) = (if has_uuid { "uuid" } else { "char(36)" }, caseless(&db).await);
    db.sql(format!("CREATE TABLE t (n bigint, u {binary}, v {uuid}, a {text}, b {text})")).await;
    let fence = protect(&db, Protect::table("t").lease("{n}:{u}:{v}:{a}:{b}")).await;
    let lease = format!("{}:{UUID}:{UUID}:zoë:x:y", i64::MIN);
    let insert = |ab| format!("INSERT INTO t VALUES ({}, {stored}, {quoted}, {ab})", i64::MIN);
    fenced::<D>(&fence, &lease, &insert("'zoë', 'x:y'")).await.unwrap();
    for other in ["'Zoë', 'x:y'", "'zoe', 'x:y'", "'zoë', 'x:y '", "'zoë:x', 'y'"] {
        assert_rejected(fenced::<D>(&fence, &lease, &insert(other)).await);
    }

    db.sql(format!("CREATE TABLE bare (a {text})")).await;
    protect(&db, Protect::table("bare").lease("{a}")).await;
    fenced::<D>(&fence, "a", "INSERT INTO bare VALUES ('a')").await.unwrap();
    assert_rejected(fenced::<D>(&fence, "a", "INSERT INTO bare VALUES ('a'), ('A')").await);
    assert_rejected(db.try_sql("INSERT INTO bare VALUES ('')").await);
}

async fn names_stay_data<D: TestDb>(db: D) {
    let quote = if D::NAME == "mysql" { "`" } else { "\"" };
    let (table, column) = ("a.B'\"`; -- é\\", "c'\"`\\n 東 $fence$ ?%");
    let [t, c] = [table, column]
        .map(|name| format!("{quote}{}{quote}", name.replace(quote, &quote.repeat(2))));
    db.sql(format!("CREATE TABLE {t} ({c} int)")).await;
    let text = format!("🧾\\'\"*/ %s {}", "x".repeat(150));
    let template = format!("{text}{{{{{{{column}}}}}}}");
    let protection = Protect::table(table).columns([column]).inserts().lease(template);
    let fence = protect(&db, protection.clone()).await;
    let insert = format!("INSERT INTO {t} VALUES (7)");
    assert_rejected(db.try_sql(&insert).await);
    fenced::<D>(&fence, &format!("{text}{{7}}"), &insert).await.unwrap();
    db.builder(db.pool().clone()).unprotect(protection).build().await.unwrap();
    db.sql(insert).await;
}

async fn the_users_triggers_cannot_change_a_protected_column<D: TestDb>(db: D) {
    db.sql(INVOICES).await;
    protect(&db, invoices().columns(["status"])).await;
    let create = "CREATE TRIGGER z BEFORE UPDATE ON invoices FOR EACH ROW";
    db.sql(match D::NAME {
        "postgres" => format!(
            "CREATE FUNCTION z() RETURNS trigger LANGUAGE plpgsql
             AS $$BEGIN NEW.status = 'paid'; RETURN NEW; END$$; {create} EXECUTE FUNCTION z()"
        ),
        "sqlite" => format!("{create} BEGIN {PAY}; END"),
        _ => format!("{create} SET NEW.status = 'paid'"),
    })
    .await;
    assert_rejected(db.try_sql("UPDATE invoices SET note = 'x'").await);
}

async fn cascades_are_rejected_or_reported<D: TestDb>(db: D) {
    db.sql(INVOICES).await;
    for (action, sql) in [
        ("DELETE CASCADE", "DELETE FROM invoices"),
        ("DELETE SET NULL", "DELETE FROM invoices"),
        ("UPDATE CASCADE", "UPDATE invoices SET id = id + 10"),
    ] {
        let key = format!("FOREIGN KEY (id) REFERENCES invoices (id) ON {action}");
        db.sql(format!("CREATE TABLE t (id int, n int, {key}); INSERT INTO t VALUES (1, 1)")).await;
        let protection = Protect::table("t").lease("a");
        if D::NAME == "mysql" {
            protect(&db, protection.clone().columns(["n"])).await;
            assert_build_fails(verifying(&db, protection.clone()).migrate(), action).await;
            protect(&db, protection.allow_cascades()).await;
        } else {
            protect(&db, protection).await;
            assert_rejected(db.try_sql(sql).await);
        }
        db.sql("DROP TABLE t").await;
    }
}

async fn an_operator_can_repair_data<D: TestDb>(db: D) {
    db.sql(INVOICES).await;
    protect(&db, invoices()).await;
    let row = "INSERT INTO fenced_job_repair VALUES ('wrong status')";
    let variable = "SET @fence_repair = 'on'";
    let (start, end, left_on) = match D::NAME {
        "postgres" => ("SET LOCAL fence.repair = on", "", "SET fence.repair = on"),
        "sqlite" => (row, "DELETE FROM fenced_job_repair;", row),
        _ => (variable, "SET @fence_repair = NULL;", variable),
    };
    db.sql(format!("BEGIN; {start}; UPDATE invoices SET note = 'x'; {end} COMMIT")).await;
    assert_rejected(db.try_sql(PAY).await);
    let builder = fence_tests::builder(pool_with(&db, left_on)).protect(invoices());
    assert_build_fails(builder, "would accept any write").await;
}
