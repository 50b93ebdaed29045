//! The job of the example `service`, which marks the orders that it bills.
//!
//! Each order's amount is another power of two, so an invoice's amount shows which orders it has.

use std::time::Duration;

use fence_runtime::{Work, admin::Selector};
use fence_tests::conformance;

use crate::recipes::{
    dialect::translate,
    handler::Handler,
    jobs::Jobs,
    service::{START, Service, integers},
};

conformance! { on postgres, sqlite, mysql, mariadb:
    marking_bills_late_orders_through_a_kill_and_a_deploy,
    marking_bills_no_order_again_in_a_rerun_or_a_late_retry,
}

const PERIOD: Duration = Duration::from_secs(3);
/// The job's statement that inserts the invoice, after it has marked the orders.
const ADD_INVOICE: u32 = 2;

/// The clock is one second into a period. The new job has billed the one before, which is empty.
async fn start<D: Jobs>(db: D) -> Service<D> {
    let service = Service::new(db).await;
    service.db.sql(translate::<D::Db>(D::BILLING_TABLES)).await;
    service.db.sql("INSERT INTO orders VALUES ('birch', 1024, 0, NULL)").await;
    service.advance(Duration::from_secs(1)).await;
    service.run_due(|| D::bill("alba")).await;
    service
}

fn order(cents: i64, second: i64) -> String {
    format!("INSERT INTO orders VALUES ('alba', {cents}, {START} + {second}, NULL)")
}

/// `expected` has the second at which each invoice's period ends, and its amount.
async fn assert_invoices<D: Jobs>(db: &D, expected: &[[i64; 2]]) {
    let invoices = format!("SELECT ends - {START}, cents FROM invoices ORDER BY ends, cents");
    assert_eq!(integers::<2>(db, &invoices).await, expected);
    let unbilled = "SELECT cents FROM orders WHERE NOT EXISTS (
        SELECT 1 FROM invoices WHERE id = invoice AND (invoices.cents & orders.cents) <> 0)";
    assert_eq!(integers(db, unbilled).await, [[1024]], "only the other tenant's order is left");
}

async fn marking_bills_late_orders_through_a_kill_and_a_deploy<D: Jobs>(db: D) {
    let service = start(db).await;
    let db = &service.db;
    let bill = || D::bill("alba");

    // The first run is killed. An order that it had marked can still be cancelled.
    db.sql(order(1, 1)).await;
    db.sql(order(2, 1)).await;
    let late = Handler::beside_updater(db, order(4, 2)).await;
    let very_late = Handler::beside_updater(db, order(8, 2)).await;
    service.advance(PERIOD).await;
    db.sql(order(16, 3)).await;
    service.kill_at(ADD_INVOICE, bill).await;
    db.sql("DELETE FROM orders WHERE cents = 2 AND invoice IS NULL").await;
    service.advance(Duration::from_secs(1)).await;
    service.run_due(bill).await;

    late.commit(db).await;
    service.advance(PERIOD).await;
    service.deploy_at(ADD_INVOICE, bill).await;

    // An order is cancelled while the job is marking it.
    very_late.commit(db).await;
    db.sql(order(32, 8)).await;
    db.sql(order(64, 8)).await;
    service.advance(PERIOD).await;
    service.run_against("DELETE FROM orders WHERE cents = 32 AND invoice IS NULL", bill).await;

    assert_invoices(db, &[[0, 0], [3, 1], [6, 4 + 16], [9, 8 + 64]]).await;
}

async fn marking_bills_no_order_again_in_a_rerun_or_a_late_retry<D: Jobs>(db: D) {
    let mut service = start(db).await;
    let admin = service.fence.admin();
    let lease = "tenant:alba:billing".parse().unwrap();
    let bill = || D::bill("alba");

    service.db.sql(order(1, 1)).await;
    service.advance(PERIOD).await;
    service.run_due(bill).await;
    service.db.sql(order(2, 2)).await;
    admin.trigger(&lease, None, "impatience").await.expect_err("the period is done");
    admin.rerun(&lease, None, "2027-03-20T01:00:03", "a late order").await.unwrap();
    service.run_due(bill).await;

    // After an edit, one period is missed. The next bills its order, and the retry finds none.
    service.edit = Some(Work::cron("0 * * * * *", "Europe/Berlin").required(true));
    service.run_due(bill).await;
    service.db.sql(order(4, 4)).await;
    service.advance(Duration::from_secs(120)).await;
    service.run_due(bill).await;
    admin.retry(&Selector::all(), "downtime", |_| ()).await.unwrap();
    service.run_due(bill).await;

    assert_invoices(&service.db, &[[0, 0], [3, 1], [3, 2], [60, 0], [120, 4]]).await;
}
