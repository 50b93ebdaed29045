// From `fence-runtime/docs/other_drivers.md`.

use fence_runtime::{Fence, FenceCtx, Fenced, fenced_job};
use sea_orm::{DatabaseConnection, sqlx::PgPool};
use sqlx09::Postgres;

#[fenced_job(lease = "accounts:trials", every = "1m", fenced_pool = true)]
async fn trials(ctx: &FenceCtx<Postgres>, db: Fenced<PgPool>) -> anyhow::Result<()> {
    let orm = DatabaseConnection::from(ctx.fenced_pool_from(&db).await?);
    Ok(end_trials(&orm).await?)
}

async fn start(orm: &DatabaseConnection, url: &str) -> anyhow::Result<Fence<Postgres>> {
    let fence = Fence::builder(sqlx09::PgPool::connect_lazy(url)?).migrate().build().await?;
    let db = Fenced::new(orm.get_postgres_connection_pool().clone());
    fence.scheduler().job(move || trials(db.clone())).spawn();
    Ok(fence)
}
