//! The two jobs of `README.md`.

use fence_runtime::{
    ErrorKind, RunError,
    testing::{Point, takeover},
};
use fence_tests::servers::{TestDb, postgres};

include!("shown/readme.rs");

#[test]
fn the_tested_code_is_the_printed_text() {
    let page = include_str!("../../../../../README.md");
    let blocks = page.split("```").filter(|block| block.starts_with("rust"));
    let printed = Vec::from_iter(blocks.map(|block| block.split_once('\n').unwrap().1));
    let (_, tested) = include_str!("shown/readme.rs").split_once("\n\n").unwrap();
    assert_eq!(printed.join("\n"), tested);
}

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
    let Err(RunError::Job(error)) = fence.run(reconcile(7)).await else { panic!("a second write") };
    let error = error.downcast::<fence_runtime::Error>().unwrap();
    assert_eq!(error.kind(), ErrorKind::Unwritten);
    assert_eq!(db.text(runs).await.unwrap(), "7 done 200, 8 open");
}

async fn sync_stock(pool: &sqlx::PgPool) -> anyhow::Result<()> {
    sqlx::query("UPDATE products SET stock = 5").execute(pool).await?;
    Ok(())
}

#[tokio::test]
async fn postgres_the_helper_writes_through_the_fenced_pool() {
    let db = postgres().await;
    db.sql("CREATE TABLE products AS SELECT 0::bigint AS stock").await;
    db.fence().await.run(sync()).await.unwrap();
    assert_eq!(db.int("SELECT stock FROM products").await, 5);
}
