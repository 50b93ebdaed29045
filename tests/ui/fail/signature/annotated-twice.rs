//! One attribute, one job.

use fence_runtime::{Error, FenceCtx, fenced_job};
use sqlx::Sqlite;

#[fenced_job(lease = "ui:signature")]
#[fenced_job(lease = "ui:again")]
async fn job(ctx: &FenceCtx<Sqlite>) -> Result<std::time::Duration, Error> {
    ctx.check().await
}

fn main() {}

// Correction:
//- #[fenced_job(lease = "ui:again")]
