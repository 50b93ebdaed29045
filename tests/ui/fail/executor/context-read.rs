//! A read has a way of its own.

use fence_runtime::{FenceCtx, fenced_job};
use sqlx::Sqlite;

#[fenced_job(lease = "ui:context-read")]
async fn job(ctx: &FenceCtx<Sqlite>) -> sqlx::Result<i64> {
    sqlx::query_scalar("SELECT count(*) FROM runs").fetch_one(&*ctx).await
}

fn main() {}

// Correction:
//-     sqlx::query_scalar("SELECT count(*) FROM runs").fetch_one(&*ctx).await
//+     let mut read = ctx.read().await?;
//+     sqlx::query_scalar("SELECT count(*) FROM runs").fetch_one(read.executor()).await
