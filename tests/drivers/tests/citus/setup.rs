//! What `build` creates, accepts and rejects on Citus.

use std::sync::Arc;

use fence_runtime::{
    ErrorKind, Fence, FenceBuilder, Protect,
    sqlx::{AssertSqlSafe, Executor, PgPool, Postgres},
    testing::assert_fenced,
};
use fence_tests::{ReadLeases, citus::Citus, log};
use futures_util::future::join_all;

use crate::support::{ROLE, ROWS, Route, WRITES, debit, open, service_role, transfer};

const TWO_PHASE_TABLES: &str = "SELECT count(to_regclass('fenced_job_citus'))";

/// Asserts the reason, and returns the last SQL that the error quotes.
async fn rejected(builder: FenceBuilder<Postgres>, reason: &str) -> String {
    let error = builder.build().await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Schema, "{error}");
    assert!(error.to_string().contains(reason), "{error}");
    error.to_string().rsplit('`').nth(1).unwrap_or_default().to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_fenced_pool_is_refused() {
    for citus in [Citus::open().await, Citus::without_tables().await] {
        let fence = citus.fence().await;
        let error = fence_tests::pool_owner::PoolOwner::start(&fence, "sync").await.unwrap_err();
        assert!(error.to_string().contains("does not work on Citus"), "{error}");
        assert!(fence.lease_statuses().await.unwrap().is_empty());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn two_phase_commit_begins_with_the_first_distributed_table() {
    log::capture();
    let citus = Arc::new(Citus::without_tables().await);
    citus.sql("CREATE TABLE t (id int); SELECT citus_add_local_table_to_metadata('t')").await;
    let insert = |lease| Route::Step.job(&citus, lease, "INSERT INTO t VALUES (1)", None);
    citus.fence().await.run(insert("a")).await.unwrap();
    assert!(log::here().iter().any(|line| line.message.contains("Restart every replica")));
    assert_eq!(citus.int(TWO_PHASE_TABLES).await, 0);

    citus.sql("SELECT create_reference_table('t')").await;
    assert!(citus.builder().doctor().await.unwrap().errors[0].contains("two-phase commit"));
    citus.sql(rejected(citus.builder(), "two-phase commit").await).await;
    citus.builder().build().await.unwrap().run(insert("b")).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn replicas_migrate_for_citus_together() {
    let citus = open().await;
    let build = || citus.builder().schema("My jobs").table_prefix("a_").migrate().build();
    let sql = debit(&citus, 0).await;
    for fence in join_all([build(), build(), build(), build()]).await {
        fence.unwrap().run(Route::Step.job(&citus, &log::lease("a"), &sql, None)).await.unwrap();
    }
    assert_eq!(citus.int(ROWS).await, 4);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unregistered_coordinator_is_explained() {
    let citus = open().await;
    citus
        .sql("SELECT citus_remove_node(nodename, nodeport) FROM pg_dist_node WHERE groupid = 0")
        .await;
    rejected(citus.builder().migrate(), "citus_set_coordinator_host").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_role_needs_one_more_privilege_on_citus() {
    let citus = open().await;
    let options = service_role(&citus).await;
    citus.sql(format!("REVOKE ALL ON fenced_job_citus FROM {ROLE}")).await;
    let builder = || Fence::builder(PgPool::connect_lazy_with(options.clone())).migrate();

    citus.sql(rejected(builder(), "GRANT DELETE").await.replace('…', ROLE)).await;
    let pay = Route::Step.job(&citus, "a", &transfer(&citus).await, None);
    builder().build().await.unwrap().run(pay).await.unwrap();
    assert_eq!(citus.int(ROWS).await, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn fences_tables_must_be_plain() {
    let citus = open().await;
    citus.fence().await;
    for change in [
        "citus_add_local_table_to_metadata('fenced_job_leases')",
        "create_reference_table('fenced_job_steps')",
        "create_distributed_table('fenced_job_done', 'lease_name', shard_count => 2)",
        "create_reference_table('fenced_job_citus')",
    ] {
        citus.sql(format!("SELECT {change}")).await;
        rejected(citus.builder(), "plain tables").await;
        citus.sql(rejected(citus.builder().migrate(), "plain tables").await).await;
        let pay = Route::Step.job(&citus, &log::lease("a"), &debit(&citus, 0).await, None);
        citus.fence().await.run(pay).await.unwrap();
    }

    citus.sql("CREATE SCHEMA tenant; SELECT citus_schema_distribute('tenant')").await;
    rejected(citus.builder().schema("tenant").second_fence().migrate(), "choose another").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn tables_that_citus_manages_by_default_can_be_made_plain() {
    let citus = open().await;
    let options = (*citus.pool.connect_options()).clone();
    let pool =
        PgPool::connect_lazy_with(options.options([("citus.use_citus_managed_tables", "on")]));
    let builder = || Fence::builder(pool.clone()).migrate();
    pool.execute(AssertSqlSafe(rejected(builder(), "plain tables").await)).await.unwrap();
    let pay = Route::Step.job(&citus, "a", &debit(&citus, 0).await, None);
    builder().build().await.unwrap().run(pay).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_worker_is_rejected_before_migrating() {
    let citus = open().await;
    let pool = PgPool::connect_lazy_with(citus.worker_options());
    rejected(Fence::builder(pool.clone()).migrate(), "Connect to the coordinator").await;
    assert!(pool.execute("TABLE fenced_job_leases").await.is_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn only_local_tables_can_be_protected() {
    let citus = open().await;
    citus.sql("CREATE TABLE plain (id int); CREATE TABLE managed (id int)").await;
    citus.sql("SELECT citus_add_local_table_to_metadata('managed')").await;
    let protecting = |table| citus.builder().protect(Protect::table(table).lease(table)).migrate();
    rejected(protecting("ledger"), "read_only_pool").await;
    for table in ["plain", "managed"] {
        protecting(table).build().await.unwrap();
        let restarted = protecting(table).build().await.unwrap();
        let insert = format!("INSERT INTO {table} VALUES (1)");
        restarted.run(Route::Step.job(&citus, table, &insert, None)).await.unwrap();
        restarted.run(Route::Step.job(&citus, "other", &insert, None)).await.unwrap_err();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_test_kit_rejects_stale_writes_on_citus() {
    let citus = open().await;
    let fence = citus.fence().await;
    let sql = transfer(&citus).await;
    for route in WRITES {
        assert_fenced(&fence, async || Ok(()), || route.job(&citus, "a", &sql, None)).await;
    }
}
