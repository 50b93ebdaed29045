//! The SQL with which `migrations/tables.md` pauses a lease and reopens finished work.

use fence_runtime::{RunError, Work};
use fence_tests::{conformance, jobs::token_of, servers::TestDb};

conformance! { on postgres, sqlite, mysql, mariadb: the_sql_pauses_a_lease_and_reopens_its_work }

async fn the_sql_pauses_a_lease_and_reopens_its_work<D: TestDb>(db: D) {
    let page = include_str!("../../../../../migrations/tables.md");
    let sql = page.split("```").find_map(|block| block.strip_prefix("sql\n")).unwrap();
    let (_, writes) = sql.split_once("\n\n").unwrap();
    let fence = db.fence().await;
    let bill = || token_of("tenant:7:billing").work(Work::once("2026-11"));
    fence.run(bill()).await.unwrap();

    db.sql(writes).await;
    assert!(matches!(fence.run(bill()).await, Err(RunError::Paused(_))));
    db.sql("UPDATE fenced_job_leases SET paused = NULL").await;
    fence.run(bill()).await.unwrap();
}
