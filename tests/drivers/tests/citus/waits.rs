//! Inside a run, fence waits only for that run's commits.

use std::sync::Arc;

use fence_runtime::{
    Fence, Work,
    sqlx::{AssertSqlSafe, Executor, PgPool, Postgres},
    testing::make_due,
};
use fence_tests::{
    citus::Citus,
    jobs::job,
    log,
    proxy::{Mode, Proxy, Route as _},
};

use crate::{
    recipe::postpone_in_outage,
    support::{
        REQUIRE_TRANSFER, ROWS, Route, commit_half_a_transfer, debit, open, recovering,
        service_role, transfer, waits,
    },
};

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_worker_stops_no_running_job_that_does_not_use_it() {
    let citus = open().await;
    let fence = citus.fence().await;
    for route in [Route::Step, Route::Complete, Route::StepOnDriver] {
        let lease = log::lease("pay");
        let inner = citus.clone();
        let work = job(&lease, move |ctx| {
            Box::pin(async move {
                inner.sql("DELETE FROM ledger").await;
                commit_half_a_transfer(&inner).await;
                inner.links[0].set(Mode::Cut);
                Route::Read.run(ctx, &inner, "SELECT 1", || ()).await?;
                route.run(ctx, &inner, &debit(&inner, 1).await, || ()).await
            })
        });
        fence.run(work.work(Work::once("pay"))).await.unwrap();
        assert_eq!(waits(&lease), 0);
        citus.links[0].set(Mode::Pass);
        citus.recover().await;
        assert_eq!(citus.int(ROWS).await, 3);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_names_a_dead_worker() {
    let citus = open().await;
    let options = service_role(&citus).await;
    let worker = format!("Citus worker 127.0.0.1:{} is unreachable", citus.links[0].port());
    for (mode, expected) in [(Mode::Pass, 0), (Mode::Cut, 1), (Mode::Hold, 1)] {
        citus.links[0].set(mode);
        let found = Fence::builder(PgPool::connect_lazy_with(options.clone())).doctor().await;
        let warnings = found.unwrap().warnings;
        assert_eq!(warnings.len(), expected, "{mode:?}: {warnings:?}");
        assert!(warnings.iter().all(|it| it.contains(&worker)), "{mode:?}: {warnings:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn steps_open_no_connections_to_workers() {
    let citus = open().await;
    let pool = PgPool::connect_lazy_with(service_role(&citus).await);
    let fence = Fence::builder(pool).build().await.unwrap();
    let sql = debit(&citus, 0).await;
    let before = citus.links[0].connections();
    let steps = job("a", move |ctx| {
        Box::pin(async move {
            for step in 0..50 {
                let sql = AssertSqlSafe(sql.clone());
                ctx.step(step.to_string(), async |tx| tx.executor().execute(sql).await.map(drop))
                    .await?;
            }
            anyhow::Ok(())
        })
    });
    fence.run(steps.work(Work::once("it"))).await.unwrap();
    let opened = citus.links[0].connections() - before;
    assert!(opened < 10, "{opened}");
}

async fn assert_a_lost_commit_is_awaited(citus: &Arc<Citus>, fence: &Fence<Postgres>) {
    let lease = log::lease("pay");
    let run = fence.run(Route::Step.job(citus, &lease, &debit(citus, 0).await, Some("COMMIT")));
    recovering(citus, &lease, run).await.unwrap();
    assert_eq!(waits(&lease), 1);
    assert_eq!(citus.int("DELETE FROM ledger RETURNING cents").await, -100);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_wait_works_if_the_probe_has_moved_or_is_missing() {
    let citus = open().await;
    let options = service_role(&citus).await;
    let fence = citus.fence().await;
    assert_a_lost_commit_is_awaited(&citus, &fence).await;

    let [from, to] = [0, 1].map(|link| citus.links[link].port());
    let shards = format!(
        "FROM pg_dist_shard JOIN pg_dist_shard_placement USING (shardid)
         WHERE logicalrelid = 'fence_citus_probe'::regclass AND nodeport = {from}"
    );
    while citus.int(format!("SELECT count(*) {shards}")).await > 0 {
        let nodes = format!("'127.0.0.1', {from}, '127.0.0.1', {to}, 'block_writes'");
        citus
            .sql(format!("SELECT citus_move_shard_placement(min(shardid), {nodes}) {shards}"))
            .await;
    }
    assert_a_lost_commit_is_awaited(&citus, &fence).await;

    // This role cannot create the table again.
    citus.sql("DROP TABLE fence_citus_probe").await;
    let builder = || Fence::builder(PgPool::connect_lazy_with(options.clone()));
    assert_a_lost_commit_is_awaited(&citus, &builder().migrate().build().await.unwrap()).await;
    let hints = builder().doctor().await.unwrap().hints;
    let hint = hints.iter().find(|it| it.contains("fence_citus_probe")).unwrap();
    citus.sql(hint.rsplit('`').nth(1).unwrap()).await;
    assert_eq!(builder().doctor().await.unwrap().hints, [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_read_after_an_unknown_commit_waits_for_it() {
    let citus = open().await;
    let options = (*citus.pool.connect_options()).clone();
    let proxy = Proxy::to(options.server()).await.unwrap();
    let pool = PgPool::connect_lazy_with(options.port(proxy.port()));
    let fence = Fence::builder(pool).migrate().build().await.unwrap();
    let lease = log::lease("pay");
    let inner = citus.clone();
    let proxy = Arc::new(proxy);
    let of_job = proxy.clone();
    let (checked, check) = tokio::sync::oneshot::channel();
    let work = job(&lease, move |ctx| {
        Box::pin(async move {
            let mut tx = ctx.begin().await?;
            tx.executor().execute(AssertSqlSafe(transfer(&inner).await)).await?;
            inner.links[0].sever_at("COMMIT PREPARED", Mode::Pass);
            of_job.deliver();
            of_job.sever_at("fence_proof", Mode::Pass);
            tx.commit().await.unwrap_err();
            fence_tests::app::eventually("half of it", async || inner.int(ROWS).await > 0).await;
            checked.send(Route::Read.run(ctx, &inner, REQUIRE_TRANSFER, || ()).await).unwrap();
            anyhow::Ok(())
        })
    });
    _ = recovering(&citus, &lease, fence.run(work)).await;
    check.await.unwrap().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_manuals_postponement_spares_the_attempts() {
    let citus = open().await;
    let fence = citus.fence().await;
    let pay = |sql: &str| {
        let citus = citus.clone();
        let sql = sql.to_owned();
        let work = job("pay", move |ctx| {
            Box::pin(async move {
                let paid = Route::Step.run(ctx, &citus, &sql, || ()).await;
                paid.map_err(|error| postpone_in_outage(ctx, error))
            })
        });
        fence.run(work.work(Work::once("pay").max_attempts(2)))
    };
    let sql = debit(&citus, 0).await;
    assert!(!pay("SELECT 1 / 0").await.unwrap_err().is_postponed());
    citus.links[0].set(Mode::Cut);
    for _ in 0..3 {
        make_due(&fence, &"pay".parse().unwrap()).await.unwrap();
        let error = pay(&sql).await.unwrap_err();
        assert!(error.is_postponed(), "{error}");
    }
    assert_eq!(citus.int("SELECT attempts::bigint FROM fenced_job_work").await, 1);
    make_due(&fence, &"pay".parse().unwrap()).await.unwrap();
    citus.links[0].set(Mode::Pass);
    pay(&sql).await.unwrap();
    assert_eq!(citus.int(ROWS).await, 1);
}
