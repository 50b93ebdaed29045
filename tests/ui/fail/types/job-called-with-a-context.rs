//! The context comes when it runs.

use fence_runtime::{Error, FenceCtx, fenced_job};
use sqlx::Sqlite;

#[fenced_job(lease = "ui:child")]
async fn child(ctx: &FenceCtx<Sqlite>, id: i64) -> Result<i64, Error> {
    ctx.check().await?;
    Ok(id)
}

#[fenced_job(lease = "ui:parent")]
async fn parent(ctx: &FenceCtx<Sqlite>, fence: &fence_runtime::Fence<Sqlite>) -> Result<(), Error> {
    let _ = (ctx, fence);
    let _ = child(ctx, 1).await;
    Ok(())
}

fn main() {}

// Correction:
//- let _ = child(ctx, 1).await;
//+ let _ = fence.run(child(1)).await;
