//! fence leaves room for the application's queries in the server's statement statistics.
//!
//! With `FENCE_TEST_ROUNDS=2500`, each half of a test has 10,000 runs on as many leases.

use fence_runtime::Fence;
use fence_tests::{
    conformance,
    parked::HOUR,
    servers::{Cluster, InnoDb, PostgresDb, TestDb},
};

use super::run_tenants;

conformance! { on mysql: runs_add_no_digests }

/// `texts` lists the server's entries.
async fn assert_bounded<D: TestDb>(fence: &Fence<D::Db>, texts: impl AsyncFn() -> Vec<String>) {
    let rounds = std::env::var("FENCE_TEST_ROUNDS").map_or(20, |it| it.parse::<u64>().unwrap());
    let tenants = 2 * rounds.max(20);
    run_tenants::<D>(fence, 0..tenants).await;
    let before = texts().await;
    run_tenants::<D>(fence, tenants..2 * tenants).await;
    let after = texts().await;
    println!("{} entries after {} runs, then {}", before.len(), 2 * tenants, after.len());
    // Timing decides when a renewal, a batch of releases or pruning first happens.
    let new = Vec::from_iter(after.iter().filter(|it| !before.contains(it)));
    assert!((30..=250).contains(&after.len()), "{after:#?}");
    assert!(after.len() <= before.len() + 15, "{new:#?}");
}

async fn runs_add_no_digests(db: InnoDb) {
    let options = &[
        "--performance-schema-consumer-statements-digest=ON",
        "--performance-schema-digests-size=2000",
        "--max-digest-length=1024",
    ];
    let db = db.started_with(options).await;
    db.use_routines(true).await;
    let fence = db.builder(db.pool().clone()).history(HOUR).receipts().build().await.unwrap();
    // MySQL 8.0.19 gives a statement a second digest when it opens a table and parses its CHECKs.
    let sql = "SELECT DIGEST_TEXT FROM performance_schema.events_statements_summary_by_digest \
               WHERE SCHEMA_NAME = DATABASE() AND DIGEST_TEXT NOT LIKE '%parse_gcol_expr%'";
    let texts = async || db.sql(sql).await.values.into_iter().flatten().flatten().collect();
    assert_bounded::<InnoDb>(&fence, texts).await;
}

#[tokio::test]
async fn postgres_runs_add_no_entries() {
    let cluster = Cluster::start_primary().await;
    let db = &cluster.primary;
    db.sql("ALTER SYSTEM SET shared_preload_libraries = 'pg_stat_statements'").await;
    db.stop().await;
    db.start().await;
    db.sql("CREATE EXTENSION pg_stat_statements").await;
    let builder = Fence::builder(db.pool("a")).migrate().history(HOUR).receipts();
    let sql = "SELECT query FROM pg_stat_statements";
    let texts = async || db.sql(sql).await.values.into_iter().flatten().flatten().collect();
    assert_bounded::<PostgresDb>(&builder.build().await.unwrap(), texts).await;
}
