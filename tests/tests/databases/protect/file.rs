//! REPLACE on SQLite, and checks that are the same on every database.

use fence_tests::{conformance, servers::SqliteDb};

use super::*;

conformance! { on postgres, sqlite, mysql, mariadb: invalid_protections_change_nothing }

mod replace {
    use super::*;
    conformance! { on sqlite: replace_needs_recursive_triggers }
}

async fn replace_needs_recursive_triggers(db: SqliteDb) {
    db.sql(INVOICES).await;
    assert!(warns(verifying(&db, invoices()).migrate(), "REPLACE deletes").await);
    let pool = pool_with(&db, "PRAGMA recursive_triggers = on");
    let builder = || Fence::builder(pool.clone()).protect(invoices());
    assert!(!warns(builder(), "REPLACE deletes").await);
    let replace = "REPLACE INTO invoices VALUES (2, 1, '', '')";
    assert_rejected(fenced::<SqliteDb>(&builder().build().await.unwrap(), ONE, replace).await);
}

async fn invalid_protections_change_nothing<D: TestDb>(db: D) {
    db.sql(INVOICES).await;
    let lease = |template: &str| Protect::table("invoices").lease(template);
    for (protection, fragment) in [
        (lease(""), "is empty"),
        (lease("a:{tenant"), "for braces"),
        (lease("a}b}"), "for braces"),
        (lease("{}"), "for braces"),
        (lease("{id}{tenant}"), "separate"),
        (lease(&"é".repeat(96)), "192 bytes"),
        (invoices().columns([""; 0]), "lists no column"),
        (Protect::table("a\0").lease("a"), "invalid name"),
        (lease("a").columns(["note"]), "both lease"),
    ] {
        let built = verifying(&db, invoices()).protect(protection).migrate().build().await;
        let error = built.expect_err(fragment);
        assert_eq!(error.kind(), ErrorKind::Config, "{error}");
        assert!(error.to_string().contains(fragment), "{error}");
    }
    db.sql(PAY).await;
}
