//! The jobs without a schedule that write only to the database.

use fence_tests::servers::{TestDb, postgres};

use crate::recipes::service::integers;

mod orm {
    use super::*;

    fence_tests_pages::include_example!("api/FencedTx.orm");

    mod invoice {
        use sea_orm::entity::prelude::*;

        #[derive(Clone, Debug, DeriveEntityModel)]
        #[sea_orm(table_name = "invoices")]
        pub struct Model {
            #[sea_orm(primary_key)]
            pub id: i64,
            pub tenant: i64,
            pub cents: i64,
        }
        #[derive(Clone, Copy, Debug, EnumIter, DeriveRelation)]
        pub enum Relation {}
        impl ActiveModelBehavior for ActiveModel {}
    }

    mod usage {
        use sea_orm::entity::prelude::*;

        #[derive(Clone, Debug, DeriveEntityModel)]
        #[sea_orm(table_name = "usage")]
        pub struct Model {
            #[sea_orm(primary_key)]
            pub id: i64,
            pub tenant: i64,
            pub month: String,
            pub cents: i64,
            pub billed_in: Option<String>,
        }
        #[derive(Clone, Copy, Debug, EnumIter, DeriveRelation)]
        pub enum Relation {}
        impl ActiveModelBehavior for ActiveModel {}
    }

    #[tokio::test]
    async fn postgres_late_usage_is_on_the_next_invoice() {
        let db = postgres().await;
        let tables = "
            CREATE TABLE usage (id bigint, tenant bigint, month text, cents bigint, billed_in text);
            INSERT INTO usage VALUES (1, 7, '2027-03', 1), (2, 7, '2027-04', 2);
            INSERT INTO usage VALUES (3, 8, '2027-03', 4)";
        db.sql(tables).await;
        let fence = start(&db.pool().clone().into()).await.unwrap();
        fence.run(bill(7, "2027-03")).await.expect_err("`invoices` is missing");
        db.sql("CREATE TABLE invoices (id bigserial, tenant bigint, cents bigint)").await;
        fence.run(bill(7, "2027-03")).await.unwrap();

        db.sql("INSERT INTO usage VALUES (4, 7, '2027-03', 8)").await;
        assert!(fence.run(bill(7, "2027-03")).await.unwrap_err().is_done());
        fence.run(bill(7, "2027-04")).await.unwrap();
        fence.run(bill(7, "2027-05")).await.unwrap();
        let invoices = "SELECT cents FROM invoices ORDER BY id";
        assert_eq!(integers(&db, invoices).await, [[1], [2 + 8], [0]]);
    }
}

mod terminal_write {
    use fence_runtime::{ErrorKind, testing};

    use super::*;

    fence_tests_pages::include_example!("api/terminal_write");

    #[tokio::test]
    async fn postgres_an_invoice_is_paid_once() {
        let db = postgres().await;
        db.sql("CREATE TABLE invoices (id bigint, paid bool)").await;
        db.sql("INSERT INTO invoices VALUES (2, false), (1, false)").await;
        let fence = db.fence().await;
        let lease = || testing::lease("payments");
        let pay = || testing::transaction(&fence, lease(), async |tx| mark_paid(tx, 1).await);
        _ = pay().await.unwrap();
        assert_eq!(pay().await.unwrap_err().kind(), ErrorKind::Unwritten);
        assert_eq!(integers(&db, "SELECT id FROM invoices WHERE paid").await, [[1]]);
    }
}

mod repository {
    use super::*;

    include!("../../../../../examples/recipes/repository.rs");

    /// A web framework spawns its handlers, so their futures must be `Send`.
    #[tokio::test]
    async fn postgres_a_helper_serves_spawned_handlers_and_a_job() {
        use fence_runtime::testing::{Point, takeover};

        let db = postgres().await;
        let tables = "
            CREATE TABLE accounts AS SELECT generate_series(1, 3) AS id, false AS closed;
            CREATE TABLE sessions AS SELECT generate_series(1, 3) AS account";
        db.sql(tables).await;
        let pool = db.pool().clone();
        let handler = tokio::spawn(async move {
            close_account(&pool, 1).await?;
            let mut tx = pool.begin().await?;
            close_account(&mut *tx, 2).await?;
            anyhow::Ok(tx.commit().await?)
        });
        handler.await.unwrap().unwrap();

        let fence = db.fence().await;
        let open = "SELECT id FROM accounts JOIN sessions ON account = id WHERE NOT closed";
        let point = Point::BeforeTransaction(1);
        let (stale, ()) = takeover(&fence, close(3), point, async {}).await.unwrap();
        assert!(stale.unwrap_err().is_lost());
        assert_eq!(integers(&db, open).await, [[3]]);

        fence.run(close(3)).await.unwrap();
        assert_eq!(db.int("SELECT count(*) FROM sessions").await, 0);
        assert_eq!(db.int("SELECT count(*) FROM accounts WHERE closed").await, 3);
    }
}

mod attribute {
    use super::*;

    fence_tests_pages::include_example!("api/fenced_job");

    #[tokio::test]
    async fn postgres_each_month_is_billed_once() {
        let db = postgres().await;
        db.sql("CREATE TABLE invoices (tenant bigint, month text)").await;
        let fence = db.fence().await;
        fence.run(bill(7, "2026-11")).await.unwrap();
        assert!(fence.run(bill(7, "2026-11")).await.unwrap_err().is_done());
        fence.run(bill(7, "2026-12")).await.unwrap();
        let months = "SELECT right(month, 2) FROM invoices ORDER BY 1";
        assert_eq!(integers(&db, months).await, [[11], [12]]);
    }
}
