//! A helper may ignore the errors of its pool, so after a loss a run records nothing as done.

use fence_tests::app::on;

use super::*;

conformance! { on postgres, mysql, mariadb:
    ok_is_lost_after_a_helper_has_ignored_a_drain,
    ok_is_lost_after_a_helper_has_ignored_a_rejected_attach,
    an_error_after_a_drain_is_reported_as_the_loss,
    nothing_is_recorded_after_an_unconfirmed_loss,
    a_loss_inside_complete_rolls_it_back,
    a_run_that_keeps_its_lease_succeeds,
}

fn works() -> [Work; 2] {
    [Work::unnamed(), Work::once("import")]
}

async fn records<D: PoolDb>(db: &D) -> i64 {
    db.int("SELECT count(*) + (SELECT count(*) FROM fenced_job_steps) FROM fenced_job_done").await
}

async fn ok_is_lost_after_a_helper_has_ignored_a_drain<D: PoolDb>(db: D) {
    let fence = service(&db).await;
    for work in works() {
        let operator = fence.clone();
        let import = fence.job(LEASE, |ctx| {
            Box::pin(async move {
                let mut conn = ctx.fenced_pool().await?.acquire().await?;
                ctx.execute(fence_runtime::sqlx::query(
                    "UPDATE counters SET n = n + 1 WHERE id = 2",
                ))
                .await?;
                operator.admin().revoke(ctx.lease_name(), HOUR, "why").await?;
                D::send(&mut conn, WRITE).await.unwrap_err();
                assert!(!ctx.is_lost(), "the test needs a run that has not noticed");
                anyhow::Ok(())
            })
        });
        let error = fence.run(import.fenced_pool().ttl(HOUR).work(work)).await.unwrap_err();
        assert!(error.is_lost(), "{error}");
    }
    assert_eq!((db.int(READ).await, records(&db).await), (0, 0));
}

/// Without a takeover, the database would accept the completion record.
async fn ok_is_lost_after_a_helper_has_ignored_a_rejected_attach<D: PoolDb>(db: D) {
    let fence = service(&db).await;
    for work in works() {
        let a = PoolOwner::start_with(&fence, LEASE, work, false).await.unwrap();
        db.expire(LEASE).await;
        db.session("late").await.run(&a.attach).await.unwrap_err();
        let error = a.end().await.unwrap_err();
        assert!(error.is_lost() && error.to_string().contains("fenced pool remain"), "{error}");
    }
    assert_eq!(records(&db).await, 0);
}

async fn an_error_after_a_drain_is_reported_as_the_loss<D: PoolDb>(db: D) {
    let fence = service(&db).await;
    let operator = fence.clone();
    let import = fence.job(LEASE, |ctx| {
        Box::pin(async move {
            let mut conn = ctx.fenced_pool().await?.acquire().await?;
            operator.admin().revoke(ctx.lease_name(), HOUR, "why").await?;
            anyhow::Ok(D::send(&mut conn, WRITE).await?)
        })
    });
    let error = fence.run(import.fenced_pool().ttl(HOUR)).await.unwrap_err();
    assert!(matches!(error, RunError::Lost { job: Some(_), .. }), "{error}");
}

/// No renewal is answered, but the database still has the lease.
async fn nothing_is_recorded_after_an_unconfirmed_loss<D: PoolDb>(db: D)
where
    ConnectOptionsOf<D::Db>: Route,
{
    const TTL: Duration = Duration::from_secs(2);
    create_table(&db).await;
    let (proxy, keeper) = Proxy::before(&db, "keeper").await;
    let fence = Service::<D>::new(PoolOptions::new(), db.options("a"), |pool| {
        db.builder(pool).keeper_options(keeper)
    })
    .await;
    fence_tests::witness::real_time(&db, TTL).await;
    let import = fence.job(LEASE, |ctx| {
        Box::pin(async move {
            let pool = ctx.fenced_pool().await?;
            let extend = format!("UPDATE fenced_job_leases SET leased_until = {}", D::UNEXPIRED);
            through::<D>(&pool, extend).await?;
            proxy.set(Mode::Swallow);
            ctx.lost().await;
            proxy.set(Mode::Pass);
            through::<D>(&pool, WRITE).await.unwrap_err();

            let step = ctx.step("import", async |_| Ok::<_, Error>(())).await;
            let completion = ctx.complete(async |_| Ok::<_, Error>(())).await;
            for refused in [step, completion, ctx.fenced_pool().await.map(drop)] {
                assert_eq!(refused.unwrap_err().kind(), ErrorKind::Lost);
            }
            // A retry repeats a plain transaction, so it may commit.
            ctx.execute(fence_runtime::sqlx::query(WRITE)).await?;
            anyhow::Ok(())
        })
    });
    let import = import.fenced_pool().ttl(TTL).on_lost(OnLost::Signal).work(Work::once("import"));
    let error = fence.run(import).await.unwrap_err();
    assert!(matches!(error, RunError::Lost { job: None, .. }), "{error}");
    assert_eq!((db.int(READ).await, records(&db).await), (1, 0));
}

async fn a_loss_inside_complete_rolls_it_back<D: PoolDb>(db: D) {
    let fence = service(&db).await;
    let index = if D::NAME == "mysql" { "FORCE INDEX (PRIMARY)" } else { "" };
    let expire = format!("UPDATE fenced_job_leases {index} SET leased_until = {}", D::EXPIRED);
    let import = fence.job(LEASE, |ctx| {
        Box::pin(async move {
            let pool = ctx.fenced_pool().await?;
            let completion = ctx.complete(async |tx| {
                on::<D>(tx.executor(), WRITE).await.unwrap();
                let mut first = pool.acquire().await.unwrap();
                D::send(&mut first, &expire).await.unwrap();
                pool.acquire().await.map(drop).unwrap_err();
                Ok::<_, Error>(())
            });
            completion.await
        })
    });
    let import = import.fenced_pool().ttl(HOUR).on_lost(OnLost::Signal).work(Work::once("import"));
    let error = fence.run(import).await.unwrap_err().into_job().unwrap();
    assert_eq!(error.kind(), ErrorKind::Lost, "{error}");
    assert_eq!((db.int(READ).await, records(&db).await), (0, 0));
}

async fn a_run_that_keeps_its_lease_succeeds<D: PoolDb>(db: D) {
    log::capture();
    let lease = &log::lease(LEASE);
    let fence = service(&db).await;
    fence_tests::witness::real_time(&db, Duration::from_secs(1)).await;
    for round in 0..10 {
        let import = fence.job(lease, move |ctx| {
            Box::pin(async move {
                let pool = ctx.fenced_pool().await?;
                through::<D>(&pool, WRITE).await?;
                ctx.step("count", async |_| anyhow::Ok(())).await?;
                if round % 2 == 0 {
                    ctx.complete(async |_| anyhow::Ok(())).await?;
                }
                anyhow::Ok(())
            })
        });
        fence
            .run(import.fenced_pool().ttl(HOUR).work(Work::once(round.to_string())))
            .await
            .unwrap();
    }
    assert_eq!((db.int(READ).await, records(&db).await), (10, 10));
    assert_eq!(warnings(lease), [""; 0]);
}
