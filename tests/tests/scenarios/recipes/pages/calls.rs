//! The jobs that call another system. The tests supply what the pages leave as `todo!()`.

use std::sync::Arc;

use fence_tests::servers::{PostgresDb, TestDb, postgres};

use crate::recipes::{
    provider::{Provider, REFUSED},
    service::integers,
};

mod payout {
    use fence_runtime::testing::explore;

    use super::*;

    include!("shown/payout.rs");

    #[derive(Clone, Default)]
    struct Bank(Arc<Provider>);

    impl Bank {
        async fn transfer(&self, key: &str, cents: i64) -> anyhow::Result<String> {
            anyhow::ensure!(self.0.pay(key, cents).await.is_ok(), "refused");
            Ok("receipt".to_owned())
        }
    }

    /// A database with one payout, whose `id` is 1. Returns its `uuid` too.
    async fn with_payout(cents: i64) -> (PostgresDb, String) {
        let page = include_str!("../../../../../fence-runtime/docs/steps.md");
        let uuid = page.split('`').find(|code| code.starts_with("uuid text")).unwrap();
        let db = postgres().await;
        // PostgreSQL 12 has `gen_random_uuid` only in this extension.
        db.sql(format!(
            "CREATE EXTENSION IF NOT EXISTS pgcrypto;
             CREATE TABLE ledger (id bigint, cents bigint);
             CREATE TABLE payouts (id bigserial, {uuid}, cents bigint, receipt text);
             INSERT INTO payouts (cents) VALUES ({cents})"
        ))
        .await;
        let uuid = open_payouts(db.pool().clone()).await.unwrap().remove(0);
        (db, uuid)
    }

    /// The second database is the first one, restored to the time before its payout.
    #[tokio::test]
    async fn postgres_a_payout_with_the_id_of_a_lost_one_is_paid() {
        let bank = Bank::default();
        for cents in [200, 300] {
            let (db, uuid) = with_payout(cents).await;
            db.fence().await.run(pay_out(bank.clone(), uuid)).await.unwrap();
            assert_eq!(integers(&db, "SELECT id, cents FROM ledger").await, [[1, cents]]);
        }
        assert_eq!(bank.0.delivered(), [200, 300]);
    }

    #[tokio::test]
    async fn postgres_it_debits_and_pays_once_through_every_fault() {
        let (db, uuid) = with_payout(200).await;
        let bank = Bank::default();
        let setup = async || {
            bank.0.reset();
            db.sql("DELETE FROM ledger; UPDATE payouts SET receipt = NULL").await;
            Ok(())
        };
        let check = async || {
            assert_eq!(integers(&db, "SELECT id, cents FROM ledger").await, [[1, 200]]);
            assert_eq!(bank.0.delivered(), [200]);
            assert!(open_payouts(db.pool().clone()).await?.is_empty());
            Ok(())
        };
        let job = || pay_out(bank.clone(), uuid.clone());
        explore(&db.fence().await, setup, job, check).await.unwrap();
    }
}

mod refusal {
    use std::{future::ready, sync::Mutex};

    use super::*;

    include!("shown/refusal.rs");

    type Response = Result<String, BankError>;

    static NEXT_RESPONSE: Mutex<Option<Response>> = Mutex::new(None);

    fn respond_with(response: Response) {
        *NEXT_RESPONSE.lock().unwrap() = Some(response);
    }

    fn transfer(_key: &str) -> impl Future<Output = Response> {
        ready(NEXT_RESPONSE.lock().unwrap().take().expect("no further call"))
    }

    #[tokio::test]
    async fn postgres_a_timeout_is_retried_and_a_refusal_is_refunded() {
        let db = postgres().await;
        let fence = db.fence().await;
        db.sql("CREATE TABLE receipts (payout text, receipt text)").await;

        // The retry gets the recorded refusal, although the bank would now pay.
        respond_with(Err(BankError::Refused("no such account".to_owned())));
        fence.run(pay_out("1")).await.expect_err("`refunds` is missing");
        db.sql("CREATE TABLE refunds (payout text, why text)").await;
        respond_with(Ok("receipt".to_owned()));
        fence.run(pay_out("1")).await.unwrap();

        respond_with(Err(BankError::Other(anyhow::anyhow!("timeout"))));
        fence.run(pay_out("2")).await.unwrap_err();
        respond_with(Ok("receipt".to_owned()));
        fence.run(pay_out("2")).await.unwrap();

        assert_eq!(integers(&db, "SELECT payout FROM refunds").await, [[1]]);
        assert_eq!(integers(&db, "SELECT payout FROM receipts").await, [[2]]);
    }
}

mod mailing {
    use fence_tests::{app::eventually, parked::HOUR};

    use super::*;
    use crate::recipes::provider::{SendError, UNAVAILABLE};

    include!("shown/mailing.rs");

    type Mailer = Arc<Provider>;

    #[tokio::test]
    async fn postgres_a_bad_recipient_stops_no_other() {
        let db = postgres().await;
        let page = include_str!("../../../../../fence-runtime/docs/side_effects.md");
        // PostgreSQL 12 has `gen_random_uuid` only in this extension.
        db.sql("CREATE EXTENSION IF NOT EXISTS pgcrypto").await;
        db.sql(page.split("```").find_map(|block| block.strip_prefix("sql\n")).unwrap()).await;
        for address in [REFUSED, UNAVAILABLE, 1] {
            db.sql(format!("INSERT INTO deliveries (address) VALUES ('{address}')")).await;
        }
        let fence = db.fence().await;
        let mailer = Mailer::default();
        let at_once = NonZeroUsize::MIN;
        let config = Config { ttl: HOUR, at_once, timeout: HOUR, retry_seconds: 0, attempts: 2 };
        start(&fence, mailer.clone(), config);
        let open = "SELECT count(*) FROM deliveries WHERE status = 'open'";
        eventually("all rows are closed", || async { db.int(open).await == 0 }).await;
        fence.shutdown(HOUR).await;

        let rows = "SELECT string_agg(status || ' ' || attempts, ', ' ORDER BY id) FROM deliveries";
        assert_eq!(db.text(rows).await.unwrap(), "refused 1, failed 2, sent 1");
        assert_eq!(mailer.delivered(), [1]);
    }
}
