//! The jobs that call another system. The tests supply that system.

use std::sync::Arc;

use fence_tests::{
    app::eventually,
    parked::HOUR,
    servers::{PostgresDb, TestDb, postgres},
};

use crate::recipes::{provider::Provider, service::integers};

mod order {
    use fence_runtime::testing::explore;

    use super::*;

    fence_tests_pages::include_example!("steps#a-job-with-steps");

    #[derive(Clone, Default)]
    struct Mailer(Arc<Provider>);

    impl Mailer {
        async fn confirm(&self, key: &str, items: i64) -> anyhow::Result<String> {
            anyhow::ensure!(self.0.publish(key, items).await.is_ok(), "refused");
            Ok("message".to_owned())
        }
    }

    /// A database with one order, whose `id` is 1. Returns its `uuid` too.
    async fn with_order(items: i64) -> (PostgresDb, String) {
        let page = include_str!("../../../../../fence-runtime/docs/steps.md");
        let uuid = page.split('`').find(|code| code.starts_with("uuid text")).unwrap();
        let db = postgres().await;
        // PostgreSQL 12 has `gen_random_uuid` only in this extension.
        db.sql(format!(
            "CREATE EXTENSION IF NOT EXISTS pgcrypto;
             CREATE TABLE reserved (id bigint, items bigint);
             CREATE TABLE orders (id bigserial, {uuid}, items bigint, message text);
             INSERT INTO orders (items) VALUES ({items})"
        ))
        .await;
        let uuid = open_orders(db.pool().clone()).await.unwrap().remove(0);
        (db, uuid)
    }

    /// The second database is the first one, restored to the time before its order.
    #[tokio::test]
    async fn postgres_an_order_with_the_id_of_a_lost_one_is_confirmed() {
        let mailer = Mailer::default();
        for items in [200, 300] {
            let (db, _) = with_order(items).await;
            let fence = db.fence().await;
            start(&fence, db.pool().clone(), mailer.clone());
            let is_done = async || open_orders(db.pool().clone()).await.unwrap().is_empty();
            eventually("the order is accepted", is_done).await;
            fence.shutdown(HOUR).await;
            assert_eq!(integers(&db, "SELECT id, items FROM reserved").await, [[1, items]]);
        }
        assert_eq!(mailer.0.delivered(), [200, 300]);
    }

    #[tokio::test]
    async fn postgres_it_reserves_and_confirms_once_through_every_fault() {
        let (db, uuid) = with_order(200).await;
        let mailer = Mailer::default();
        let setup = async || {
            mailer.0.reset();
            db.sql("DELETE FROM reserved; UPDATE orders SET message = NULL").await;
            Ok(())
        };
        let check = async || {
            assert_eq!(integers(&db, "SELECT id, items FROM reserved").await, [[1, 200]]);
            assert_eq!(mailer.0.delivered(), [200]);
            assert!(open_orders(db.pool().clone()).await?.is_empty());
            Ok(())
        };
        let job = || accept(mailer.clone(), uuid.clone());
        explore(&db.fence().await, setup, job, check).await.unwrap();
    }
}

mod refusal {
    use std::{future::ready, sync::Mutex};

    use super::*;

    include!("../../../../../examples/recipes/refusal.rs");

    type Response = Result<String, MailError>;

    static NEXT_RESPONSE: Mutex<Option<Response>> = Mutex::new(None);

    fn respond_with(response: Response) {
        *NEXT_RESPONSE.lock().unwrap() = Some(response);
    }

    fn confirm(_key: &str) -> impl Future<Output = Response> {
        ready(NEXT_RESPONSE.lock().unwrap().take().expect("no further call"))
    }

    #[tokio::test]
    async fn postgres_a_timeout_is_retried_and_a_refusal_cancels_the_order() {
        let db = postgres().await;
        let fence = db.fence().await;
        db.sql("CREATE TABLE confirmed (uuid text, message text)").await;

        // The retry gets the recorded refusal, although the mailer would now send.
        respond_with(Err(MailError::Refused("no such address".to_owned())));
        fence.run(accept("1")).await.expect_err("`cancelled` is missing");
        db.sql("CREATE TABLE cancelled (uuid text, why text)").await;
        respond_with(Ok("message".to_owned()));
        fence.run(accept("1")).await.unwrap();

        respond_with(Err(MailError::Other(anyhow::anyhow!("timeout"))));
        fence.run(accept("2")).await.unwrap_err();
        respond_with(Ok("message".to_owned()));
        fence.run(accept("2")).await.unwrap();

        assert_eq!(integers(&db, "SELECT uuid FROM cancelled").await, [[1]]);
        assert_eq!(integers(&db, "SELECT uuid FROM confirmed").await, [[2]]);
    }
}
