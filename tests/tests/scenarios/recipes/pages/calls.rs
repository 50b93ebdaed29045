//! The jobs that call another system. The tests supply what the pages leave as `todo!()`.

use std::sync::Arc;

use fence_tests::{
    app::eventually,
    parked::HOUR,
    servers::{PostgresDb, TestDb, postgres},
};

use crate::recipes::{
    provider::{Provider, REFUSED},
    service::integers,
};

mod order {
    use fence_runtime::testing::explore;

    use super::*;

    include!("shown/order.rs");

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

    include!("shown/refusal.rs");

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

mod mailing {
    use super::*;
    use crate::recipes::provider::{PANICS, SendError, UNAVAILABLE};

    include!("shown/mailing.rs");

    type Mailer = Arc<Provider>;

    const CONFIG: Config = Config {
        ttl: HOUR,
        at_once: NonZeroUsize::MIN,
        timeout: HOUR,
        retry_seconds: 0,
        attempts: 2,
    };

    /// The recipe's SQL block with this index.
    fn sql(index: usize) -> &'static str {
        let page = include_str!("../../../../../fence-runtime/docs/side_effects.md");
        let (_, section) = page.split_once("## One call for each row").unwrap();
        section.split("```").filter_map(|block| block.strip_prefix("sql\n")).nth(index).unwrap()
    }

    async fn with_deliveries(addresses: &[i64]) -> PostgresDb {
        let db = postgres().await;
        // PostgreSQL 12 has `gen_random_uuid` only in this extension.
        db.sql("CREATE EXTENSION IF NOT EXISTS pgcrypto").await;
        db.sql(sql(0)).await;
        for address in addresses {
            db.sql(format!("INSERT INTO deliveries (address) VALUES ('{address}')")).await;
        }
        db
    }

    /// Returns each row's status and attempts.
    async fn finish(db: &PostgresDb, fence: &Fence<Postgres>) -> String {
        let open = "SELECT count(*) FROM deliveries WHERE status = 'open'";
        eventually("all rows are closed", || async { db.int(open).await == 0 }).await;
        fence.shutdown(HOUR).await;
        let rows = "SELECT string_agg(status || ' ' || attempts, ', ' ORDER BY id) FROM deliveries";
        db.text(rows).await.unwrap()
    }

    #[tokio::test]
    async fn postgres_a_bad_recipient_stops_no_other() {
        let db = with_deliveries(&[1, REFUSED, UNAVAILABLE, PANICS, 2]).await;
        let fence = db.fence().await;
        let mailer = Mailer::default();
        start(&fence, mailer.clone(), CONFIG);

        assert_eq!(finish(&db, &fence).await, "sent 1, refused 1, failed 2, failed 2, sent 1");
        assert_eq!(mailer.delivered(), [1, 2]);
        assert!(mailer.dropped().is_empty(), "no call is repeated");
    }

    /// The rows are due, and lie in the table, in another order than that of their IDs.
    #[tokio::test]
    async fn postgres_cancelling_all_rows_does_not_deadlock_with_the_job() {
        let db = with_deliveries(&[1, 2, 3]).await;
        for (id, age) in [(3, 2), (2, 1), (1, 3)] {
            let due = format!("due_at = now() - interval '{age} minutes'");
            db.sql(format!("UPDATE deliveries SET {due} WHERE id = {id}")).await;
        }
        let mut gate = db.session("gate").await;
        gate.ok("BEGIN; SELECT FROM deliveries WHERE id = 2 FOR UPDATE").await;
        let fence = db.fence().await;
        start(&fence, Mailer::default(), CONFIG);
        let waiting = "SELECT count(*) FROM pg_stat_activity
                       WHERE datname = current_database() AND wait_event_type = 'Lock'";
        eventually("the job waits at row 2", || async { db.int(waiting).await == 1 }).await;
        gate.ok("SELECT FROM deliveries WHERE id = 3 FOR UPDATE NOWAIT").await;

        let mut handler = db.session("handler").await;
        let mut cancel = handler.start(sql(1));
        cancel.blocked().await;
        gate.ok("COMMIT").await;
        assert_eq!(cancel.ok().await.rows, 0);
        assert_eq!(finish(&db, &fence).await, "sent 1, sent 1, sent 1");
    }

    #[tokio::test]
    async fn postgres_a_row_that_is_cancelled_during_its_call_is_not_reopened() {
        let db = with_deliveries(&[1, UNAVAILABLE, 2]).await;
        let fence = db.fence().await;
        let mailer = Mailer::default();
        let response = mailer.hold(UNAVAILABLE);
        start(&fence, mailer.clone(), CONFIG);
        response.reached().await;
        db.sql("UPDATE deliveries SET status = 'cancelled' WHERE id <= 2").await;
        response.open();

        assert_eq!(finish(&db, &fence).await, "sent 1, cancelled 0, sent 1");
    }
}
