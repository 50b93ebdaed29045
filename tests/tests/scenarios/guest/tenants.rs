//! Every transaction and read of a job follows the pool's hooks, which run in that job's task.

use fence_tests::{
    app::on,
    tenant::{self, TENANT},
};
use futures_util::future::try_join_all;
use sqlx::pool::PoolOptions;
use tokio::sync::Barrier;

use super::*;

conformance! { on postgres, mysql, mariadb, sqlite:
    each_transaction_and_read_has_its_own_tenant,
    a_temporary_table_lasts_for_a_run_without_hooks,
    further_connections_have_the_jobs_tenant,
    after_connect_sets_the_tenant_if_no_connection_is_reused,
    after_connect_sets_the_tenant_of_a_fence_for_one_tenant,
    the_read_only_pool_has_the_callers_tenant,
}

/// Holds four reads and four transactions at once. Each row has the tenant that its read saw, and
/// the one that its transaction saw.
async fn copy_partitions<D: TestDb>(ctx: &Ctx<D>) -> Result<()> {
    let session = tenant::of_session::<D>();
    let all_write = &Barrier::new(if D::NAME == "sqlite" { 1 } else { 4 });
    let reads = try_join_all((0..4).map(|_| ctx.read())).await?;
    let copies = reads.into_iter().map(|mut read| async move {
        let seen = on::<D>(read.executor(), format!("SELECT {session}")).await.unwrap().int();
        let insert = format!("INSERT INTO copies VALUES ({}, {seen}, {session})", TENANT.get());
        let mut tx = ctx.begin().await?;
        on::<D>(tx.executor(), insert).await.unwrap();
        all_write.wait().await;
        tx.commit().await?;
        read.close().await
    });
    try_join_all(copies).await?;
    Ok(())
}

async fn assert_tenants<D: TestDb>(db: &D, pool: PoolOptions<D::Db>, tenants: [i64; 2]) {
    db.sql("CREATE TABLE copies (tenant integer, of_read integer, of_write integer)").await;
    let pool = pool.acquire_timeout(HOUR).connect_lazy_with(db.options("a"));
    let build = db.builder(pool).default_ttl(HOUR).build();
    let fence = TENANT.scope(tenants[0], build).await.unwrap();
    for tenant in tenants {
        let copy = job("job", move |ctx| Box::pin(TENANT.scope(tenant, copy_partitions::<D>(ctx))));
        within("the job", fence.run(copy)).await.unwrap();
    }
    let right = "SELECT count(*) FROM copies WHERE of_read = tenant AND of_write = tenant";
    assert_eq!(db.int(right).await, 8);
    fence.shutdown(Duration::ZERO).await;
    db.sql("DROP TABLE copies").await;
}

async fn each_transaction_and_read_has_its_own_tenant<D: TestDb>(db: D) {
    db.sql("CREATE TABLE copies (tenant integer, of_read integer, of_write integer)").await;
    let pool = tenant::hooks::<D>().connect_lazy_with(db.options("a"));
    let fence = db.builder(pool).default_ttl(HOUR).build().await.unwrap();
    let sweep: TestJob<D> = job("sweep", |ctx| {
        Box::pin(async move {
            for tenant in 101..=140 {
                TENANT.scope(tenant, copy_tenant::<D>(ctx)).await?;
            }
            Ok(())
        })
    });
    fence.run(sweep).await.unwrap();
    let right = "SELECT count(*) FROM copies WHERE of_read = tenant AND of_write = tenant";
    assert_eq!(db.int(right).await, 40);
}

async fn copy_tenant<D: TestDb>(ctx: &Ctx<D>) -> Result<()> {
    let session = tenant::of_session::<D>();
    let mut read = ctx.read().await?;
    let seen = on::<D>(read.executor(), format!("SELECT {session}")).await.unwrap().int();
    read.close().await?;
    let insert = format!("INSERT INTO copies VALUES ({}, {seen}, {session})", TENANT.get());
    ctx.execute(sqlx::query(sqlx::AssertSqlSafe(insert))).await?;
    Ok(())
}

async fn a_temporary_table_lasts_for_a_run_without_hooks<D: TestDb>(db: D) {
    db.sql(ENTRIES).await;
    let stage: TestJob<D> = job("stage", |ctx| {
        Box::pin(async move {
            for sql in [
                "CREATE TEMPORARY TABLE staged (n integer)",
                "INSERT INTO staged VALUES (1)",
                "INSERT INTO entries SELECT n FROM staged",
            ] {
                let mut tx = ctx.begin().await?;
                on::<D>(tx.executor(), sql).await.unwrap();
                tx.commit().await?;
            }
            Ok(())
        })
    });
    db.fence().await.run(stage).await.unwrap();
    assert_eq!(db.int(COUNT).await, 1);
}

async fn further_connections_have_the_jobs_tenant<D: TestDb>(db: D) {
    assert_tenants(&db, tenant::hooks::<D>(), [101, 102]).await;
}

async fn after_connect_sets_the_tenant_if_no_connection_is_reused<D: TestDb>(db: D) {
    for pool in [
        tenant::on_connect::<D>().after_release(|_, _| Box::pin(async { Ok(false) })),
        tenant::on_connect::<D>().before_acquire(|_, _| Box::pin(async { Ok(false) })),
    ] {
        assert_tenants(&db, pool, [101, 102]).await;
    }
}

async fn after_connect_sets_the_tenant_of_a_fence_for_one_tenant<D: TestDb>(db: D) {
    assert_tenants(&db, tenant::on_connect::<D>(), [101, 101]).await;
}

async fn the_read_only_pool_has_the_callers_tenant<D: TestDb>(db: D) {
    let pool = tenant::hooks::<D>().max_connections(1).connect_lazy_with(db.options("a"));
    let fence = db.builder(pool).build().await.unwrap();
    let pool = fence.read_only_pool().unwrap();
    for tenant in [101, 102] {
        let mut conn = TENANT.scope(tenant, pool.acquire()).await.unwrap();
        let select = format!("SELECT {}", tenant::of_session::<D>());
        assert_eq!(D::run(&mut conn, &select).await.unwrap().int(), tenant);
    }
}
