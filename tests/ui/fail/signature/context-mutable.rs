//! And not to be changed.

use fence_runtime::{Error, FenceCtx, fenced_job};
use sqlx::Sqlite;

#[fenced_job(lease = "ui:signature")]
async fn job(ctx: &mut FenceCtx<Sqlite>) -> Result<(), Error> {
    let _ = ctx;
    Ok(())
}

fn main() {}

// Correction:
//- ctx: &mut FenceCtx<Sqlite>
//+ ctx: &FenceCtx<Sqlite>
