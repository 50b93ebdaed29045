//! All told at once.

use fence_runtime::{Error, FenceCtx, fenced_job};
use sqlx::Sqlite;

#[fenced_job(lease = "ui:signature")]
const unsafe extern "C" fn job(ctx: &FenceCtx<Sqlite>) -> Result<(), Error> {
    let _ = ctx;
    Ok(())
}

fn main() {}

// Correction:
//- const unsafe extern "C" fn job(ctx: &FenceCtx<Sqlite>)
//+ async fn job(ctx: &FenceCtx<Sqlite>)
