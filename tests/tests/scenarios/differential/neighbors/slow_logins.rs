//! A job that needs eight connections at once, from a pool whose logins are slow. The first ones
//! are idle until the last one is open, because they are lent to branches that are not polled.

use fence_tests::witness;
use sqlx::pool::PoolOptions;

use super::*;

conformance! { on postgres, mysql, mariadb:
    further_connections_stay_open_while_the_pool_grows,
    a_buffered_loop_can_write_with_a_short_lifetime,
}

async fn slow_fence<D: TestDb>(db: &D, pool: PoolOptions<D::Db>, login: Duration) -> Fence<D::Db> {
    db.sql("CREATE TABLE items (item int)").await;
    let pool = pool.after_connect(move |_, _| tokio::time::sleep(login).map(Ok).boxed());
    let builder = db.builder(pool.connect_lazy_with(db.options("a")));
    builder.default_ttl(HOUR).build().await.unwrap()
}

fn insert<D: TestDb>(ctx: &Ctx<D>, item: i32) -> BoxFuture<'_, Result<()>> {
    let sql = format!("INSERT INTO items VALUES ({item})");
    ctx.transaction(async move |tx| write::<D>(tx, sql).await).boxed()
}

/// Three of these logins take longer than the 2 s after which an unused further connection closes.
async fn further_connections_stay_open_while_the_pool_grows<D: TestDb>(db: D) {
    let fence = slow_fence(&db, PoolOptions::new(), Duration::from_millis(700)).await;
    witness::real_time(&db, Duration::from_secs(5)).await;

    let import = job("import", |ctx: &Ctx<D>| {
        Box::pin(async move {
            // The branches queue behind these, and are not polled when they are served.
            let shared = try_join_all((0..4).map(|_| ctx.begin())).await?;
            let mut branches = try_join_all((0..7).map(|item| insert::<D>(ctx, item))).boxed();
            assert!(branches.as_mut().now_or_never().is_none());
            try_join_all(shared.into_iter().map(|tx| tx.commit())).await?;
            insert::<D>(ctx, -1).await?;
            branches.await
        })
    });
    fence.run(import).await.unwrap();
    assert_eq!(db.int("SELECT count(*) FROM items").await, 8);
}

async fn a_buffered_loop_can_write_with_a_short_lifetime<D: TestDb>(db: D) {
    let pool = PoolOptions::new().max_lifetime(Duration::from_secs(1));
    let fence = slow_fence(&db, pool, Duration::from_millis(300)).await;
    // Eight logins must fit into the shortest lifetime of an idle connection, which is 10 s.
    witness::real_time(&db, Duration::from_secs(5)).await;

    let import = job("import", |ctx: &Ctx<D>| {
        Box::pin(async move {
            let branches = Vec::from_iter((0..16).map(|item| insert::<D>(ctx, item)));
            let mut results = stream::iter(branches).buffer_unordered(8).boxed();
            while let Some(result) = results.next().await {
                result?;
                insert::<D>(ctx, -1).await?;
            }
            anyhow::Ok(())
        })
    });
    fence.run(import).await.unwrap();
    assert_eq!(db.int("SELECT count(*) FROM items").await, 32);
}
