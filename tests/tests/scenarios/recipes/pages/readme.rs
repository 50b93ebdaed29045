//! The job of `README.md`.

use fence_runtime::testing::{Point, takeover};
use fence_tests::servers::{TestDb, postgres};

fence_tests_pages::include_example!("README");

#[tokio::test]
async fn postgres_a_reconciliation_is_finished_once_and_not_by_a_stale_run() {
    let db = postgres().await;
    let tables = "
        CREATE TABLE reconciliation_runs (id bigint, status text DEFAULT 'open', balance bigint);
        CREATE TABLE entries (run_id bigint, cents bigint);
        INSERT INTO reconciliation_runs VALUES (7), (8);
        INSERT INTO entries VALUES (7, 300), (7, -100), (8, 5)";
    db.sql(tables).await;
    let runs = "SELECT string_agg(concat_ws(' ', id, status, balance), ', ' ORDER BY id)
                FROM reconciliation_runs";
    let fence = db.fence().await;
    let point = Point::BeforeTransaction(1);
    let (stale, ()) = takeover(&fence, reconcile(7), point, async {}).await.unwrap();
    assert!(stale.unwrap_err().is_lost());
    assert_eq!(db.text(runs).await.unwrap(), "7 open, 8 open");

    fence.run(reconcile(7)).await.unwrap();
    db.sql("INSERT INTO entries VALUES (7, 1)").await;
    assert!(fence.run(reconcile(7)).await.unwrap_err().is_done());
    assert_eq!(db.text(runs).await.unwrap(), "7 done 200, 8 open");
}
