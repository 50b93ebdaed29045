//! A context is lent.

use fence_runtime::{Error, FenceCtx, fenced_job};
use sqlx::Sqlite;

#[fenced_job(lease = "ui:signature")]
async fn job(ctx: FenceCtx<Sqlite>) -> Result<(), Error> {
    let _ = ctx;
    Ok(())
}

fn main() {}

// Correction:
//- ctx: FenceCtx<Sqlite>
//+ ctx: &FenceCtx<Sqlite>
