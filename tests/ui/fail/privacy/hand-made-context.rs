//! A context comes from a run.

use fence_runtime::FenceCtx;
use sqlx::Sqlite;

fn context() -> FenceCtx<Sqlite> {
    FenceCtx {}
}

fn main() {}

// Correction:
//- use fence_runtime::FenceCtx;
//+ use fence_runtime::{Error, Fence, FenceCtx, fenced_job};

//- fn context() -> FenceCtx<Sqlite> {
//-     FenceCtx {}
//+ #[fenced_job(lease = "ui:hand-made-context")]
//+ async fn job(ctx: &FenceCtx<Sqlite>) -> Result<(), Error> {
//+     ctx.check().await.map(drop)
//+ }
//+
//+ async fn context(fence: &Fence<Sqlite>) {
//+     let _ = fence.run(job()).await;
