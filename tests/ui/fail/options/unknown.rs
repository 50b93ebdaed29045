//! A word that is none.

use fence_runtime::{Error, FenceCtx, fenced_job};
use sqlx::Sqlite;

#[fenced_job(lease = "ui:options", frequency = "1s")]
async fn job(ctx: &FenceCtx<Sqlite>) -> Result<(), Error> {
    ctx.check().await.map(drop)
}

fn main() {}

// Correction:
//- #[fenced_job(lease = "ui:options", frequency = "1s")]
//+ #[fenced_job(lease = "ui:options", wait = "1s")]
