//! And a function.

use fence_runtime::fenced_job;

#[fenced_job(lease = "ui:signature")]
struct Job;

fn main() {}

// Correction:
//- use fence_runtime::fenced_job;
//+ use fence_runtime::{Error, FenceCtx, fenced_job};

//- struct Job;
//+ async fn job(ctx: &FenceCtx<sqlx::Sqlite>) -> Result<(), Error> {
//+     let _ = ctx;
//+     Ok(())
//+ }
