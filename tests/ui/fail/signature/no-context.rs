//! A job has a context.

use fence_runtime::{Error, fenced_job};

#[fenced_job(lease = "ui:signature")]
async fn job() -> Result<(), Error> {
    Ok(())
}

fn main() {}

// Correction:
//- use fence_runtime::{Error, fenced_job};
//+ use fence_runtime::{Error, FenceCtx, fenced_job};

//- async fn job() -> Result<(), Error> {
//+ async fn job(ctx: &FenceCtx<sqlx::Sqlite>) -> Result<(), Error> {
//+     let _ = ctx;
