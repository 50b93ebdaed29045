// From `fence-runtime/docs/other_drivers.md`.

use fence_runtime::{Fence, FenceCtx, Fenced, Isolation, fenced_job};
use sqlx::MySqlPool;
use sqlx09::MySql;

#[fenced_job(lease = "accounts:trials", every = "1m", fenced_pool = true)]
async fn trials(ctx: &FenceCtx<MySql>, db: Fenced<MySqlPool>) -> anyhow::Result<()> {
    let pool = ctx.fenced_pool_from(&db).await?; // a `MySqlPool` of sqlx 0.8
    Ok(end_trials(&pool).await?)
}

/// `pool` is your service's, and `url` is the one that it was built from.
async fn start(pool: MySqlPool, url: &str) -> anyhow::Result<Fence<MySql>> {
    let builder = Fence::builder(sqlx09::MySqlPool::connect_lazy(url)?);
    // This level applies only to `ctx.complete` and other fenced transactions, not to your helpers.
    let fence = builder.isolation(Isolation::ReadCommitted).migrate().build().await?;
    let db = Fenced::new(pool);
    fence.scheduler().job(move || trials(db.clone())).spawn();
    Ok(fence)
}
