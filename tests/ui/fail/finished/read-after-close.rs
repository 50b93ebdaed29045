//! A read that has ended.

use fence_runtime::{FenceCtx, fenced_job};
use sqlx::Sqlite;

#[fenced_job(lease = "ui:read-after-close")]
async fn job(ctx: &FenceCtx<Sqlite>) -> sqlx::Result<i64> {
    let mut read = ctx.read().await?;
    read.close().await?;
    let count = sqlx::query_scalar("SELECT count(*) FROM runs").fetch_one(read.executor()).await?;
    Ok(count)
}

fn main() {}

// Correction:
//- read.close().await?;

//-     Ok(count)
//+     read.close().await?;
//+     Ok(count)
