//! A job waits.

use fence_runtime::{Error, FenceCtx, fenced_job};
use sqlx::Sqlite;

#[fenced_job(lease = "ui:signature")]
fn job(ctx: &FenceCtx<Sqlite>) -> Result<(), Error> {
    let _ = ctx;
    Ok(())
}

fn main() {}

// Correction:
//- fn job(ctx: &FenceCtx<Sqlite>)
//+ async fn job(ctx: &FenceCtx<Sqlite>)
