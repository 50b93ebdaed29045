//! A renewal must have time for a second try.

use fence_runtime::{Error, FenceCtx, fenced_job};
use sqlx::Sqlite;

#[fenced_job(lease = "ui:options", ttl = "30s", renew = "20s")]
async fn job(ctx: &FenceCtx<Sqlite>) -> Result<(), Error> {
    ctx.check().await.map(drop)
}

fn main() {}

// Correction:
//- #[fenced_job(lease = "ui:options", ttl = "30s", renew = "20s")]
//+ #[fenced_job(lease = "ui:options", ttl = "30s", renew = "10s")]
