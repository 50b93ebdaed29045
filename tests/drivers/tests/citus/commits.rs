//! A link breaks during a commit.

use fence_runtime::{
    Error, ErrorKind, RunError, Work,
    sqlx::{AssertSqlSafe, Executor, query_scalar},
};
use fence_tests::{app::eventually, jobs::job, log, proxy::Mode};

use crate::support::{REQUIRE_TRANSFER, ROWS, Route, WRITES, debit, open, recovering, transfer};

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_response_of_a_worker_repeats_nothing() {
    let citus = open().await;
    let sql = debit(&citus, 0).await;
    // The command arrives, and only its response is lost.
    citus.links[0].deliver();
    let mut rows = Vec::new();
    for builder in [citus.builder(), citus.builder().receipts().transaction_pooler()] {
        let fence = builder.migrate().build().await.unwrap();
        for route in WRITES {
            let lease = log::lease("pay");
            if fence.run(route.job(&citus, &lease, &sql, Some("COMMIT"))).await.is_err() {
                fence.run(route.job(&citus, &lease, &sql, None)).await.unwrap();
            }
            assert!(!citus.links[0].is_armed());
            rows.push(citus.int(ROWS).await);
            citus.sql("DELETE FROM ledger").await;
        }
    }
    assert_eq!(rows, [1; 8]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_prepare_is_a_rollback() {
    let citus = open().await;
    let fence = citus.fence().await;
    let sql = debit(&citus, 0).await;
    citus.links[0].deliver();
    for route in WRITES {
        let lease = log::lease("pay");
        let failed = fence.run(route.job(&citus, &lease, &sql, Some("PREPARE TRANSACTION"))).await;
        let Err(RunError::Job(error)) = failed else { panic!("{route:?}: {failed:?}") };
        // Other drivers leave the worker out of their errors.
        if matches!(route, Route::Step | Route::Complete) {
            assert!(error.to_string().contains(&citus.links[0].port().to_string()), "{error}");
        }
        // A guard's closure returns its driver's error.
        assert!(error.downcast_ref::<Error>().is_none_or(|it| it.kind() == ErrorKind::RolledBack));
        fence.run(route.job(&citus, &lease, &sql, None)).await.unwrap();
    }
    citus.recover().await;
    assert_eq!(citus.int(ROWS).await, 4);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_successor_starts_with_all_of_the_old_owners_rows() {
    let citus = open().await;
    let old = citus.fence().await;
    let new = citus.fence().await;
    for (sql, expected) in [(debit(&citus, 0).await, 1), (transfer(&citus).await, 2)] {
        let lease = log::lease("pay");
        let run = tokio::spawn(old.run(Route::Step.job(&citus, &lease, &sql, Some("COMMIT"))));
        let steps = format!("SELECT count(*) FROM fenced_job_steps WHERE lease_name = '{lease}'");
        eventually("the commit", async || run.is_finished() || citus.int(&steps).await == 1).await;
        run.abort();
        old.released().await;

        // Through a pool, so that only the start of the run can wait.
        let pool = new.read_only_pool().unwrap();
        let count = job(&lease, |_| {
            Box::pin(async move { query_scalar::<_, i64>(ROWS).fetch_one(&pool).await })
        });
        assert_eq!(recovering(&citus, &lease, new.run(count)).await.unwrap(), expected);
        citus.sql("DELETE FROM ledger").await;
    }
    citus.links[0].deliver();
    assert_eq!(citus.int(ROWS).await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_reads_its_own_commit_through_a_pool() {
    let citus = open().await;
    let fence = citus.fence().await;
    for route in WRITES {
        let lease = log::lease("pay");
        let inner = citus.clone();
        let pool = fence.read_only_pool().unwrap();
        let work = job(&lease, move |ctx| {
            Box::pin(async move {
                let sever = || inner.links[0].sever_at("COMMIT", Mode::Pass);
                route.run(ctx, &inner, &transfer(&inner).await, sever).await?;
                pool.execute(REQUIRE_TRANSFER).await?;
                anyhow::Ok(())
            })
        });
        let result = recovering(&citus, &lease, fence.run(work.work(Work::once("pay")))).await;
        assert!(result.is_ok(), "{route:?}: {result:?}");
        citus.sql("DELETE FROM ledger").await;
    }
}

/// One branch of the job still waits for its commit when the other begins.
#[tokio::test(flavor = "multi_thread")]
async fn no_transaction_or_read_sees_half_of_its_runs_commit() {
    let citus = open().await;
    let fence = citus.fence().await;
    for route in WRITES.into_iter().chain([Route::Read, Route::ReadOnDriver]) {
        let lease = log::lease("sum");
        let inner = citus.clone();
        let work = job(&lease, move |ctx| {
            Box::pin(async move {
                let sql = AssertSqlSafe(transfer(&inner).await);
                let write = ctx.transaction(async |tx| {
                    tx.executor().execute(sql).await?;
                    inner.links[0].sever_at("COMMIT PREPARED", Mode::Pass);
                    anyhow::Ok(())
                });
                let check = async {
                    eventually("half of the commit", async || inner.int(ROWS).await > 0).await;
                    route.run(ctx, &inner, REQUIRE_TRANSFER, || ()).await
                };
                tokio::try_join!(write, check).map(drop)
            })
        });
        let result = recovering(&citus, &lease, fence.run(work.work(Work::once("sum")))).await;
        assert!(result.is_ok(), "{route:?}: {result:?}");
        citus.sql("DELETE FROM ledger").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_coordinators_decision_is_durable() {
    let citus = open().await;
    let options = citus.pool.connect_options();
    let database = options.get_database().unwrap();
    citus.sql(format!("ALTER DATABASE {database} SET synchronous_commit = off")).await;
    let fence = citus.fence().await;
    let sql = "SELECT 1 / (current_setting('synchronous_commit') = 'on')::int";
    for route in WRITES {
        fence.run(route.job(&citus, &log::lease("pay"), sql, None)).await.unwrap();
    }
}
