//! `build` refuses receipts if their table is missing.

use fence_runtime::ErrorKind;
use fence_tests::{conformance, servers::TestDb};

conformance! { without_their_table_receipts_are_refused }

async fn without_their_table_receipts_are_refused<D: TestDb>(db: D) {
    db.fence().await;
    db.sql("DROP TABLE fenced_job_receipts").await;
    let builder = fence_tests::builder(db.pool().clone()).keeper_options(db.options("keeper"));
    let error = builder.receipts().build().await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Schema);
    assert!(
        error.to_string().contains("fenced_job_receipts is missing or invalid: run the migrations"),
        "{error}"
    );
}
