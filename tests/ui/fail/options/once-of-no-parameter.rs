//! Which piece of work a run does, is said by its arguments.

use fence_runtime::{Error, FenceCtx, fenced_job};
use sqlx::Sqlite;

#[fenced_job(lease = "ui:options", once = "{mouth}")]
async fn job(ctx: &FenceCtx<Sqlite>, month: String) -> Result<(), Error> {
    ctx.check().await.map(drop)
}

fn main() {}

// Correction:
//- #[fenced_job(lease = "ui:options", once = "{mouth}")]
//+ #[fenced_job(lease = "ui:options", once = "{month}")]
