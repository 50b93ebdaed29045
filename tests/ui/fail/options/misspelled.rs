//! A word that is nearly one.

use fence_runtime::{Error, FenceCtx, fenced_job};
use sqlx::Sqlite;

#[fenced_job(leese = "ui:options")]
async fn job(ctx: &FenceCtx<Sqlite>) -> Result<(), Error> {
    ctx.check().await.map(drop)
}

fn main() {}

// Correction:
//- #[fenced_job(leese = "ui:options")]
//+ #[fenced_job(lease = "ui:options")]
