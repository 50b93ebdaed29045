// From `fence-runtime/docs/fenced_pool.md`.

use sqlx::PgPool;

async fn end_trials(pool: &PgPool) -> sqlx::Result<()> {
    let end = "UPDATE accounts SET plan = 'free' WHERE plan = 'trial' AND trial_end < now()";
    sqlx::query(end).execute(pool).await.map(drop)
}

use fence_runtime::{FenceCtx, fenced_job};
use sqlx::Postgres;

#[fenced_job(lease = "accounts:trials", every = "1m", fenced_pool = true)]
async fn trials(ctx: &FenceCtx<Postgres>) -> anyhow::Result<()> {
    let pool = ctx.fenced_pool().await?;
    Ok(end_trials(&pool).await?)
}
