//! A test's `setup` for a protected table.

use fence_runtime::{Protect, testing};

use super::*;

conformance! { on postgres, sqlite, mysql, mariadb: setup_empties_a_protected_table }

async fn setup_empties_a_protected_table<D: TestDb>(db: D) {
    db.sql("CREATE TABLE invoices (tenant integer)").await;
    let invoices = Protect::table("invoices").lease("tenant:{tenant}:billing");
    let fence = db.builder(db.pool().clone()).protect(invoices).build().await.unwrap();
    let bill = || -> TestJob<D> {
        job("tenant:7:billing", |ctx| {
            Box::pin(async {
                let insert = sqlx::query("INSERT INTO invoices VALUES (7)");
                ctx.complete(async |tx| tx.terminal(insert).await).await?;
                Ok(())
            })
        })
        .work(Work::once("2026-11"))
    };
    let setup = async || {
        let lease = testing::lease("tenant:7:billing");
        let delete = sqlx::query("DELETE FROM invoices");
        testing::transaction(&fence, lease, async |tx| delete.execute(tx.executor()).await).await?;
        Ok(())
    };
    testing::assert_fenced(&fence, setup, bill).await;
    let check = async || {
        assert_eq!(db.int("SELECT count(*) FROM invoices").await, 1);
        Ok(())
    };
    testing::explore(&fence, setup, bill, check).await.unwrap();
}
