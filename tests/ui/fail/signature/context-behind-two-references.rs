//! One reference is enough.

use fence_runtime::{Error, FenceCtx, fenced_job};
use sqlx::Sqlite;

#[fenced_job(lease = "ui:signature")]
async fn job(ctx: &&FenceCtx<Sqlite>) -> Result<std::time::Duration, Error> {
    ctx.check().await
}

fn main() {}

// Correction:
//- ctx: &&FenceCtx<Sqlite>
//+ ctx: &FenceCtx<Sqlite>
