//! So does its connection.

use fence_runtime::{FenceCtx, fenced_job};
use sqlx::Sqlite;

#[fenced_job(lease = "ui:connection-after-commit")]
async fn job(ctx: &FenceCtx<Sqlite>) -> sqlx::Result<()> {
    let mut tx = ctx.begin().await?;
    let connection = tx.connection();
    tx.commit().await?;
    sqlx::query("DELETE FROM runs").execute(connection).await?;
    Ok(())
}

fn main() {}

// Correction:
//-     tx.commit().await?;
//-     sqlx::query("DELETE FROM runs").execute(connection).await?;
//+     sqlx::query("DELETE FROM runs").execute(connection).await?;
//+     tx.commit().await?;
