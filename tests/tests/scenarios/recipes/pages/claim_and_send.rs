//! The recipe that claims a row and then sends it. This file supplies its mailer.

use std::sync::Mutex;

use fence_runtime::testing::{Point, takeover};
use fence_tests::servers::{PostgresDb, TestDb, postgres};

include!("../../../../../examples/recipes/claim_and_send.rs");

#[derive(Default)]
struct Mailer(Mutex<Vec<String>>);

impl Mailer {
    fn send(&self, address: &str) -> impl Future<Output = anyhow::Result<()>> + use<> {
        self.0.lock().unwrap().push(address.to_owned());
        let result = if address == "broken" { Err(anyhow::anyhow!("timed out")) } else { Ok(()) };
        std::future::ready(result)
    }

    fn sent(&self) -> String {
        self.0.lock().unwrap().join(" ")
    }
}

const STATES: &str = "SELECT string_agg(status, ' ' ORDER BY id) FROM reminders";

async fn with_reminders(addresses: &str) -> PostgresDb {
    let db = postgres().await;
    db.sql(format!(
        "CREATE TABLE reminders (
            id bigserial PRIMARY KEY, address text, status text DEFAULT 'open');
         INSERT INTO reminders (address) SELECT unnest(string_to_array('{addresses}', ' '))"
    ))
    .await;
    db
}

/// Transactions 1 and 3 claim a row, and transaction 2 follows the first mail.
#[tokio::test]
async fn postgres_a_takeover_sends_no_reminder_twice() {
    for (transaction, states) in [(1, "sent sent"), (2, "claimed sent"), (3, "sent sent")] {
        let db = with_reminders("a b").await;
        let (fence, successor) = (db.fence().await, db.fence().await);
        let mailer = Arc::new(Mailer::default());
        let take_over = async { successor.run(remind(mailer.clone())).await.unwrap() };
        let point = Point::BeforeTransaction(transaction);
        let (stale, ()) = takeover(&fence, remind(mailer.clone()), point, take_over).await.unwrap();
        assert!(stale.unwrap_err().is_lost());
        assert_eq!((&*mailer.sent(), &*db.text(STATES).await.unwrap()), ("a b", states));
    }
}

#[tokio::test]
async fn postgres_a_retry_continues_after_a_failed_call_and_a_cancellation() {
    let db = with_reminders("broken a b").await;
    let (fence, mailer) = (db.fence_as("a").await, Arc::new(Mailer::default()));
    fence.run(remind(mailer.clone())).await.unwrap_err();
    let mut handler = db.session("handler").await;
    handler.ok("BEGIN; UPDATE reminders SET status = 'cancelled' WHERE address = 'a'").await;
    let retry = fence.start(remind(mailer.clone())).await.unwrap();
    db.view().blocked_as("a").await;
    handler.ok("COMMIT").await;
    retry.await.unwrap();
    assert_eq!(mailer.sent(), "broken b");
    assert_eq!(db.text(STATES).await.unwrap(), "claimed cancelled sent");
}
