//! A run has one pool for each `Fenced`, beside that of `ctx.fenced_pool()`.

use fence_tests::pool_owner;

use super::*;

conformance! { on postgres, mysql, mariadb:
    a_takeover_ends_the_sessions_of_every_pool,
    every_end_of_a_run_closes_every_pool,
    the_17th_pool_is_refused,
}

type Pools<D> = (fence_runtime::sqlx::Pool<<D as TestDb>::Db>, [PoolOf<D>; 2]);

/// Starts a run with the fence's pool, and with two that are sealed from the service's.
async fn owner<D: PoolDb>(service: &Service<D>) -> PoolOwner<D::Db, Pools<D>> {
    let first = D::source(&service.pool);
    let second = D::source(&service.pool);
    let owner = PoolOwner::opening(service, LEASE, Work::unnamed(), move |ctx| {
        Box::pin(async move {
            let own = ctx.fenced_pool().await?;
            let sealed = [D::fenced_pool(ctx, &first).await?, D::fenced_pool(ctx, &second).await?];
            Ok(Some((own, sealed)))
        })
    });
    owner.await.unwrap()
}

async fn a_takeover_ends_the_sessions_of_every_pool<D: PoolDb>(db: D) {
    let a = owner(&service(&db).await).await;
    let (own, sealed) = a.pool();
    let mut own_conn = own.acquire().await.unwrap();
    let mut held = [sealed[0].acquire().await.unwrap(), sealed[1].acquire().await.unwrap()];
    assert_eq!(sealed.each_ref().map(Pool::size), [1, 1]);

    let _b = take_over(&db, LEASE).await;
    D::run(&mut own_conn, WRITE).await.unwrap_err();
    for conn in &mut held {
        D::send(conn, WRITE).await.unwrap_err();
    }
    // One rejected session closes all pools.
    through::<D>(&sealed[1], WRITE).await.unwrap_err();
    assert!(own.is_closed() && sealed[0].is_closed());
    pool_owner::through::<D>(&own, WRITE).await.unwrap_err();
    assert_eq!(db.int(READ).await, 0);
}

async fn every_end_of_a_run_closes_every_pool<D: PoolDb>(db: D) {
    let service = service(&db).await;
    let a = owner(&service).await;
    let (own, sealed) = a.pool();
    a.end().await.unwrap();
    // The run has waited for these clones, so a pool may notice its close only at an acquire.
    own.acquire().await.unwrap_err();
    for pool in &sealed {
        pool.acquire().await.unwrap_err();
    }
    assert!(own.is_closed() && sealed.iter().all(Pool::is_closed));

    let second = D::source(&service.pool);
    let import = service.job(LEASE, |ctx| {
        Box::pin(async move {
            let pools = [ctx.fenced_pool().await?, D::fenced_pool(ctx, &second).await?];
            ctx.complete(async |_| anyhow::Ok(())).await?;
            anyhow::Ok(pools.map(tasks::audit::<D>))
        })
    });
    real_time(&db, tasks::TIMEOUT).await;
    for task in service.run(import.fenced_pool().ttl(HOUR)).await.unwrap() {
        task.await.unwrap().unwrap();
    }
}

async fn the_17th_pool_is_refused<D: PoolDb>(db: D) {
    let service = service(&db).await;
    let pool = service.pool.clone();
    let import = job(LEASE, |ctx| {
        Box::pin(async move {
            for _ in 0..16 {
                // Closed at once, so that the test needs few connections.
                D::fenced_pool(ctx, &D::source(&pool)).await?.close().await;
            }
            Ok::<_, Error>(D::fenced_pool(ctx, &D::source(&pool)).await.unwrap_err())
        })
    });
    let error = service.run(import.fenced_pool().ttl(HOUR)).await.unwrap();
    assert_eq!(error.kind(), ErrorKind::Config);
    assert!(error.to_string().contains("Call `Fenced::new` once"), "{error}");
}
