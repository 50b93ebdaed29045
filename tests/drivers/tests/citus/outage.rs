//! A worker is down, or stays behind.

use std::{future::pending, time::Duration};

use fence_runtime::{
    Fence, LeaseName, OnLost, RunError, Work,
    sqlx::{Postgres, query_scalar},
};
use fence_tests::{
    app::eventually,
    citus::Citus,
    jobs::{job, token_of},
    log,
    parked::OFTEN,
    proxy::Mode,
};

use crate::support::{ROWS, Route, commit_half_a_transfer, debit, open, transfer, waits};

/// Citus's own recovery is off, so this is also the timeout of a wait for workers.
async fn impatient(citus: &Citus) -> Fence<Postgres> {
    citus.builder().response_timeout(Duration::from_secs(5)).migrate().build().await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_error_names_the_worker_and_costs_no_attempt() {
    let citus = open().await;
    let fence = impatient(&citus).await;
    let sql = debit(&citus, 1).await;
    let pay = || Route::Step.job(&citus, "a", &sql, None).work(Work::once("pay").max_attempts(1));
    commit_half_a_transfer(&citus).await;
    for mode in [Mode::Pass, Mode::Cut, Mode::Hold] {
        citus.links[0].set(mode);
        let Err(RunError::Fence(error)) = fence.run(pay()).await else { panic!("{mode:?}") };
        let worker = format!("Citus worker 127.0.0.1:{}", citus.links[0].port());
        assert!(error.to_string().contains(&worker), "{mode:?}: {error}");
    }
    citus.links[0].set(Mode::Pass);
    let error = fence.scheduler().job(pay).run_due().await.unwrap_err();
    assert!(error.to_string().contains("Citus worker"), "{error}");

    citus.recover().await;
    assert_eq!(fence.scheduler().job(pay).run_due().await.unwrap().succeeded, 1);
    assert_eq!(citus.int(ROWS).await, 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_worker_that_has_missed_nothing_stops_only_its_own_jobs() {
    let citus = open().await;
    let fence = impatient(&citus).await;
    fence.run(Route::Step.job(&citus, "a", &transfer(&citus).await, None)).await.unwrap();
    citus.links[0].set(Mode::Cut);
    fence.run(Route::Step.job(&citus, "b", &debit(&citus, 1).await, None)).await.unwrap();
    let failed = fence.run(Route::Step.job(&citus, "c", &debit(&citus, 0).await, None)).await;
    let error = failed.unwrap_err().to_string();
    assert!(error.contains(&citus.links[0].port().to_string()), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_commit_that_stays_unapplied_is_a_success() {
    let citus = open().await;
    let fence = impatient(&citus).await;
    let lease = log::lease("pay");
    let sql = debit(&citus, 0).await;
    fence.run(Route::Step.job(&citus, &lease, &sql, Some("COMMIT"))).await.unwrap();
    assert_eq!(waits(&lease), 1);
    citus.recover().await;
    assert_eq!(citus.int(ROWS).await, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_effect_is_recorded_while_a_worker_is_behind() {
    let citus = open().await;
    let fence = impatient(&citus).await;
    let inner = citus.clone();
    let work = job("a", move |ctx| {
        Box::pin(ctx.effect("call", async move |_| {
            commit_half_a_transfer(&inner).await;
            anyhow::Ok(7)
        }))
    });
    assert_eq!(fence.run(work.work(Work::once("pay"))).await.unwrap(), 7);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_overrun_a_pause_or_a_shutdown_ends_the_wait_for_a_start() {
    let citus = open().await;
    let fence = citus.fence().await;
    commit_half_a_transfer(&citus).await;
    let lease = log::lease("pay");
    let limited = token_of(&lease).ttl(Duration::from_secs(3)).max_runtime(Duration::from_secs(8));
    let error = fence.run(limited).await.unwrap_err();
    assert!(!log::about(&lease).iter().any(|line| line.message.contains("not been polled")));
    assert!(error.to_string().contains("have not caught up"), "{error}");

    let lease = log::lease("pay");
    let run = tokio::spawn(fence.run(token_of(&lease).renew(OFTEN)));
    eventually("the run waits", async || waits(&lease) > 0).await;
    fence.admin().pause_unknown_lease(&LeaseName::new(lease).unwrap(), "outage").await.unwrap();
    assert!(matches!(run.await.unwrap(), Err(RunError::Paused(_))));

    let lease = log::lease("pay");
    let run = tokio::spawn(fence.run(token_of(&lease)));
    eventually("the run waits", async || waits(&lease) > 0).await;
    assert!(fence.shutdown(Duration::ZERO).await.is_empty());
    assert!(matches!(run.await.unwrap(), Err(RunError::ShuttingDown(_))));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_run_whose_commit_stays_unapplied_stores_no_stale_total() {
    let citus = open().await;
    citus.sql("CREATE TABLE totals (total bigint)").await;
    let fence = impatient(&citus).await;
    let sum = |lease: &str| {
        let citus = citus.clone();
        let work = job(lease, |ctx| {
            Box::pin(async move {
                let sever = || citus.links[0].sever_at("COMMIT", Mode::Pass);
                Route::Step.run(ctx, &citus, &transfer(&citus).await, sever).await?;
                let total: i64 = query_scalar(ROWS).fetch_one(&citus.pool).await?;
                citus.recover().await;
                let store = format!("INSERT INTO totals VALUES ({total})");
                Route::Complete.run(ctx, &citus, &store, || ()).await
            })
        });
        work.work(Work::once("sum"))
    };
    let error = fence.run(sum("a")).await.unwrap_err();
    assert!(error.is_lost() && error.to_string().contains("Citus worker"), "{error}");
    citus.recover().await;
    fence.run(sum("a")).await.unwrap();
    assert_eq!(citus.int("DELETE FROM totals RETURNING total").await, 2);
    citus.sql("DELETE FROM ledger").await;

    // This job cannot be dropped, so a second wait follows the timeout.
    let lease = log::lease("sum");
    let run = tokio::spawn(fence.run(sum(&lease).on_lost(OnLost::Signal)));
    eventually("a second wait", async || run.is_finished() || waits(&lease) > 1).await;
    citus.recover().await;
    run.await.unwrap().unwrap();
    assert_eq!(citus.int("SELECT total FROM totals").await, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_that_ends_with_its_commit_succeeds_despite_an_overrun_or_a_shutdown() {
    let citus = open().await;
    let sql = debit(&citus, 0).await;
    let limited = Route::Step.job(&citus, "a", &sql, Some("COMMIT"));
    citus.fence().await.run(limited.max_runtime(Duration::from_secs(5))).await.unwrap();
    for route in [Route::Step, Route::Complete] {
        citus.recover().await;
        let fence = citus.fence().await;
        let lease = log::lease("pay");
        let run = tokio::spawn(fence.run(route.job(&citus, &lease, &sql, Some("COMMIT"))));
        eventually("the run waits", async || waits(&lease) > 0).await;
        assert!(fence.shutdown(Duration::from_millis(100)).await.is_empty());
        run.await.unwrap().unwrap();
    }
    assert_eq!(citus.int("SELECT count(*) FROM fenced_job_done").await, 3);
}

/// The lease is lost after the step has been polled, and before fence checks for a loss.
#[tokio::test(flavor = "multi_thread")]
async fn a_job_that_ends_with_its_commit_succeeds_if_the_overrun_comes_during_a_poll() {
    let citus = open().await;
    let fence = citus.fence().await;
    let sql = debit(&citus, 0).await;
    let lease = log::lease("pay");
    let (inner, name) = (citus.clone(), lease.clone());
    let work = job(&lease, move |ctx| {
        Box::pin(async move {
            let sever = || inner.links[0].sever_at("COMMIT", Mode::Pass);
            let block_until_lost = async {
                eventually("the step waits", async || waits(&name) > 0).await;
                // A job that sees `is_lost` may have stopped early, so its `Ok` would not count.
                while !ctx.remaining().is_zero() {
                    std::thread::sleep(Duration::from_millis(10));
                }
                pending().await
            };
            tokio::select! {
                biased;
                result = Route::Step.run(ctx, &inner, &sql, sever) => result,
                never = block_until_lost => never,
            }
        })
    });
    fence.run(work.work(Work::once("pay")).max_runtime(Duration::from_secs(5))).await.unwrap();
    assert_eq!(citus.int("SELECT count(*) FROM fenced_job_done").await, 1);
}
