//! A refused write must end the job.

use fence_runtime::{FenceCtx, fenced_job};
use sqlx::Sqlite;

#[fenced_job(lease = "ui:signature")]
async fn job(ctx: &FenceCtx<Sqlite>) {
    let _ = ctx;
}

fn main() {}

// Correction:
//- use fence_runtime::{FenceCtx, fenced_job};
//+ use fence_runtime::{Error, FenceCtx, fenced_job};

//- async fn job(ctx: &FenceCtx<Sqlite>) {
//-     let _ = ctx;
//+ async fn job(ctx: &FenceCtx<Sqlite>) -> Result<(), Error> {
//+     let _ = ctx;
//+     Ok(())
