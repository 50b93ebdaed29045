//! A job that another one ran would write under a lease that is not its own.

use fence_runtime::{Error, FenceCtx, FencedJob, fenced_job};
use sqlx::Sqlite;

#[fenced_job(lease = "ui:child")]
async fn child(ctx: &FenceCtx<Sqlite>, id: i64) -> Result<i64, Error> {
    ctx.check().await?;
    Ok(id)
}

#[fenced_job(lease = "ui:parent")]
async fn parent(ctx: &FenceCtx<Sqlite>) -> Result<(), Error> {
    ctx.check().await?;
    let _ = child(1).run(ctx).await;
    Ok(())
}

fn main() {}

// Correction:
//- use fence_runtime::{Error, FenceCtx, FencedJob, fenced_job};
//+ use fence_runtime::{Error, Fence, FenceCtx, fenced_job};

//- async fn parent(ctx: &FenceCtx<Sqlite>)
//+ async fn parent(ctx: &FenceCtx<Sqlite>, fence: &Fence<Sqlite>)

//- let _ = child(1).run(ctx).await;
//+ let _ = fence.run(child(1)).await;
