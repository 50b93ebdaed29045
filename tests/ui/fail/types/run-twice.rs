//! A job is run once; a schedule makes a new one each time.

use fence_runtime::{Error, Fence, FenceCtx, fenced_job};
use sqlx::Sqlite;

#[fenced_job(lease = "ui:run-twice")]
async fn job(ctx: &FenceCtx<Sqlite>) -> Result<(), Error> {
    ctx.check().await.map(drop)
}

async fn caller(fence: &Fence<Sqlite>) {
    let again = job();
    let _ = fence.run(again).await;
    let _ = fence.run(again).await;
}

fn main() {}

// Correction:
//-     let again = job();
//-     let _ = fence.run(again).await;
//-     let _ = fence.run(again).await;
//+     let again = job;
//+     let _ = fence.run(again()).await;
//+     let _ = fence.run(again()).await;
