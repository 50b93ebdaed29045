//! The compiler's own advice there is to take a pool.

use fence_runtime::{Error, FenceCtx, fenced_job};
use sqlx::Sqlite;

#[fenced_job(lease = "ui:context-as-executor")]
async fn job(ctx: &FenceCtx<Sqlite>, run: i64) -> Result<(), Error> {
    sqlx::query("UPDATE runs SET status = 'done' WHERE id = ?").bind(run).execute(ctx).await?;
    Ok(())
}

fn main() {}

// Correction:
//- sqlx::query("UPDATE runs SET status = 'done' WHERE id = ?").bind(run).execute(ctx).await?;
//+ ctx.execute(sqlx::query("UPDATE runs SET status = 'done' WHERE id = ?").bind(run)).await?;
