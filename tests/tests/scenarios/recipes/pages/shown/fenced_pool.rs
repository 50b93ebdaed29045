// From `fence-runtime/docs/fenced_pool.md`.

use std::time::Duration;

use sqlx::PgPool;

async fn end_trials(pool: &PgPool) -> sqlx::Result<()> {
    let end = "UPDATE accounts SET plan = 'free' WHERE plan = 'trial' AND trial_end < now()";
    sqlx::query(end).execute(pool).await.map(drop)
}

async fn end_trials_for_ever(pool: PgPool) -> sqlx::Result<()> {
    loop {
        end_trials(&pool).await?;
        tokio::time::sleep(Duration::from_secs(60)).await;
    }
}

use fence_runtime::{Fence, FenceCtx, fenced_job};
use sqlx::Postgres;

#[fenced_job(lease = "accounts:trials", every = "1m", fenced_pool = true)]
async fn trials(ctx: &FenceCtx<Postgres>) -> anyhow::Result<()> {
    let pool = ctx.fenced_pool().await?;
    Ok(end_trials(&pool).await?)
}

/// Every replica calls this, and `fence.shutdown(grace_period).await` before it exits.
async fn start(pool: PgPool) -> anyhow::Result<Fence<Postgres>> {
    let fence = Fence::builder(pool).migrate().build().await?;
    fence.scheduler().job(trials).spawn();
    Ok(fence)
}
