//! Also where a job has opened it.

use fence_runtime::{FenceCtx, fenced_job};
use sqlx::Sqlite;

#[fenced_job(lease = "ui:transaction-as-executor")]
async fn job(ctx: &FenceCtx<Sqlite>, run: i64) -> sqlx::Result<()> {
    ctx.transaction(async |tx| {
        sqlx::query("DELETE FROM parts WHERE run_id = ?").bind(run).execute(tx).await
    })
    .await?;
    let mut tx = ctx.begin().await?;
    sqlx::query("DELETE FROM runs WHERE id = ?").bind(run).execute(&mut tx).await?;
    Ok(tx.commit().await?)
}

fn main() {}

// Correction:
//- sqlx::query("DELETE FROM parts WHERE run_id = ?").bind(run).execute(tx).await
//+ sqlx::query("DELETE FROM parts WHERE run_id = ?").bind(run).execute(tx.executor()).await

//- sqlx::query("DELETE FROM runs WHERE id = ?").bind(run).execute(&mut tx).await?;
//+ sqlx::query("DELETE FROM runs WHERE id = ?").bind(run).execute(tx.executor()).await?;
