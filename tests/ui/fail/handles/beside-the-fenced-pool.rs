//! A job with a fenced pool writes through another pool.

use fence_runtime::{FenceCtx, fenced_job};

pub struct App {
    pool: sqlx::PgPool,
}

#[fenced_job(lease = "ui:handles", fenced_pool = true)]
async fn import(ctx: &FenceCtx<sqlx::Postgres>, app: App) -> anyhow::Result<()> {
    let pool = ctx.fenced_pool().await?;
    sqlx::query("DELETE FROM drafts").execute(&pool).await?;
    pool.begin().await?.commit().await?;
    sqlx::query("SELECT 1").fetch_one(&app.pool).await?;
    sqlx::query("DELETE FROM issues").execute(&app.pool).await?;
    Ok(())
}

fn main() {}

// Correction:
//- sqlx::query("DELETE FROM issues").execute(&app.pool).await?;
//+ sqlx::query("DELETE FROM issues").execute(&pool).await?;
