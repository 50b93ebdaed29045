//! An executor ends with its transaction.

use fence_runtime::{FenceCtx, fenced_job};
use sqlx::Sqlite;

#[fenced_job(lease = "ui:executor-after-commit")]
async fn job(ctx: &FenceCtx<Sqlite>) -> sqlx::Result<()> {
    let mut tx = ctx.begin().await?;
    let executor = tx.executor();
    tx.commit().await?;
    sqlx::query("DELETE FROM runs").execute(executor).await?;
    Ok(())
}

fn main() {}

// Correction:
//-     tx.commit().await?;
//-     sqlx::query("DELETE FROM runs").execute(executor).await?;
//+     sqlx::query("DELETE FROM runs").execute(executor).await?;
//+     tx.commit().await?;
