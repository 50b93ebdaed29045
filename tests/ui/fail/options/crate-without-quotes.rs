//! A path in a string.

use fence_runtime::{Error, FenceCtx, fenced_job};
use sqlx::Sqlite;

#[fenced_job(lease = "ui:options", crate = fence_runtime)]
async fn job(ctx: &FenceCtx<Sqlite>) -> Result<(), Error> {
    ctx.check().await.map(drop)
}

fn main() {}

// Correction:
//- #[fenced_job(lease = "ui:options", crate = fence_runtime)]
//+ #[fenced_job(lease = "ui:options", crate = "fence_runtime")]
