//! Protections of only inserts or only deletes.

use super::*;

fence_tests::conformance! { on postgres, mysql, mariadb, sqlite:
    only_the_chosen_writes_need_the_lease,
    deletes_without_columns_is_reported,
}

const INSERT: &str = "INSERT INTO invoices VALUES (3, 1, 'new', '')";
const DELETE: &str = "DELETE FROM invoices WHERE id = 3";

async fn only_the_chosen_writes_need_the_lease<D: TestDb>(db: D) {
    db.sql(INVOICES).await;
    let fence = protect(&db, invoices().only_deletes()).await;
    db.sql(format!("{INSERT}; {PAY}")).await;
    assert_rejected(db.try_sql(DELETE).await);
    assert_eq!(fenced::<D>(&fence, ONE, DELETE).await.unwrap().rows, 1);

    // Another lease can own the inserts.
    let inserts = Protect::table("invoices").only_inserts().lease("import");
    let both = verifying(&db, inserts.clone()).protect(invoices().only_deletes());
    both.migrate().build().await.unwrap();
    assert_rejected(fenced::<D>(&fence, ONE, INSERT).await);
    fenced::<D>(&fence, "import", INSERT).await.unwrap();
    verifying(&db, inserts).unprotect(invoices().only_deletes()).migrate().build().await.unwrap();
    db.sql(format!("{DELETE}; {PAY}")).await;
    assert_rejected(db.try_sql(INSERT).await);
}

async fn deletes_without_columns_is_reported<D: TestDb>(db: D) {
    db.sql(INVOICES).await;
    let contradiction = verifying(&db, invoices().columns(["status"]).only_deletes());
    assert_eq!(contradiction.build().await.unwrap_err().kind(), ErrorKind::Config);
    assert!(warns(verifying(&db, invoices().deletes()).migrate(), "`.only_deletes()`").await);
    assert_rejected(db.try_sql(INSERT).await);

    let fixed = verifying(&db, invoices().only_deletes()).unprotect(invoices().deletes());
    assert!(!warns(fixed.migrate(), "`.only_deletes()`").await);
    db.sql(INSERT).await;
    assert_rejected(db.try_sql(DELETE).await);
}
