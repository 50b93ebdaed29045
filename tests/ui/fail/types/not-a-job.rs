//! What a fence runs is a job.

use fence_runtime::Fence;
use sqlx::Sqlite;

async fn job() -> Result<(), sqlx::Error> {
    Ok(())
}

async fn caller(fence: &Fence<Sqlite>) {
    let _ = fence.run(job()).await;
}

fn main() {}

// Correction:
//- use fence_runtime::Fence;
//+ use fence_runtime::{Error, Fence, FenceCtx, fenced_job};

//- async fn job() -> Result<(), sqlx::Error> {
//-     Ok(())
//+ #[fenced_job(lease = "ui:not-a-job")]
//+ async fn job(ctx: &FenceCtx<Sqlite>) -> Result<(), Error> {
//+     ctx.check().await.map(drop)
