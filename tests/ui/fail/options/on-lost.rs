//! There are two ways to lose.

use fence_runtime::{Error, FenceCtx, fenced_job};
use sqlx::Sqlite;

#[fenced_job(lease = "ui:options", on_lost = "dorp")]
async fn job(ctx: &FenceCtx<Sqlite>) -> Result<(), Error> {
    ctx.check().await.map(drop)
}

fn main() {}

// Correction:
//- #[fenced_job(lease = "ui:options", on_lost = "dorp")]
//+ #[fenced_job(lease = "ui:options", on_lost = "drop")]
