//! The ported job of `service.md`, and its test in `testing.md`.
//! `tests/drivers` runs the recipes for other drivers.

use fence_tests::{
    app::eventually,
    parked::HOUR,
    servers::{PostgresDb, TestDb, postgres},
};

fence_tests_pages::include_example!("service#a-job-that-can-run-again");
fence_tests_pages::include_example!("testing#test-a-job");

const FREE: &str = "SELECT string_agg(id::text, ' ' ORDER BY id) FROM accounts WHERE plan = 'free'";

/// The trials of accounts 1 and 2 have ended, and that of account 3 has not.
async fn with_accounts() -> PostgresDb {
    let db = postgres().await;
    let accounts = "
        CREATE TABLE accounts AS
        SELECT id, 'trial' AS plan, now() + (id - 2.5) * interval '1 day' AS trial_end
        FROM generate_series(1, 3) AS id";
    db.sql(accounts).await;
    db
}

/// The first run waits for a handler that upgrades account 1.
#[tokio::test]
async fn postgres_a_revoked_run_writes_nothing_and_its_retry_spares_an_upgrade() {
    let db = with_accounts().await;
    let mut handler = db.session("handler").await;
    handler.ok("BEGIN; UPDATE accounts SET plan = 'paid' WHERE id = 1").await;
    let stale = db.fence_as("a").await.start(trials()).await.unwrap();
    db.view().blocked_as("a").await;
    db.fence().await.admin().revoke(stale.lease_name(), HOUR, "why").await.unwrap();
    handler.ok("COMMIT").await;
    assert!(stale.await.unwrap_err().is_lost());
    assert_eq!(db.text(FREE).await, None);

    let fence = start(db.pool().clone()).await.unwrap();
    eventually("the trial ends", async || db.text(FREE).await.as_deref() == Some("2")).await;
    assert!(fence.shutdown(HOUR).await.is_empty());
}

#[tokio::test]
async fn postgres_the_test_of_the_port_passes() {
    let db = with_accounts().await;
    test_trials(db.url()).await.unwrap();
    assert_eq!(db.text(FREE).await.unwrap(), "1");
}
