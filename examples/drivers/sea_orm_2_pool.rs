// A fenced pool for SeaORM 2. On MySQL and MariaDB, use `MySql` and `get_mysql_connection_pool`.

use fence_runtime::{Fence, FenceCtx, fenced_job, sqlx::Postgres};
use sea_orm::DatabaseConnection;

#[fenced_job(lease = "accounts:trials", every = "1m", fenced_pool = true)]
async fn trials(ctx: &FenceCtx<Postgres>) -> anyhow::Result<()> {
    let orm = DatabaseConnection::from(ctx.fenced_pool().await?);
    Ok(end_trials(&orm).await?)
}

async fn start(orm: &DatabaseConnection) -> anyhow::Result<Fence<Postgres>> {
    let pool = orm.get_postgres_connection_pool().clone();
    let fence = Fence::builder(pool).migrate().build().await?;
    fence.scheduler().job(trials).spawn();
    Ok(fence)
}
