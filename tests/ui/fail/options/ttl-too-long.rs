//! A crashed holder would block its successors for that long.

use fence_runtime::{Error, FenceCtx, fenced_job};
use sqlx::Sqlite;

#[fenced_job(lease = "ui:options", ttl = "25h")]
async fn job(ctx: &FenceCtx<Sqlite>) -> Result<(), Error> {
    ctx.check().await.map(drop)
}

fn main() {}

// Correction:
//- #[fenced_job(lease = "ui:options", ttl = "25h")]
//+ #[fenced_job(lease = "ui:options", ttl = "24h")]
