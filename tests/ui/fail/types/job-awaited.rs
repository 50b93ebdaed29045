//! A job does not run by itself.

use fence_runtime::{Error, FenceCtx, fenced_job};
use sqlx::Sqlite;

#[fenced_job(lease = "ui:job-awaited")]
async fn job(ctx: &FenceCtx<Sqlite>) -> Result<(), Error> {
    ctx.check().await.map(drop)
}

async fn caller() {
    let _ = job().await;
}

fn main() {}

// Correction:
//- use fence_runtime::{Error, FenceCtx, fenced_job};
//+ use fence_runtime::{Error, Fence, FenceCtx, fenced_job};

//- async fn caller() {
//-     let _ = job().await;
//+ async fn caller(fence: &Fence<Sqlite>) {
//+     let _ = fence.run(job()).await;
