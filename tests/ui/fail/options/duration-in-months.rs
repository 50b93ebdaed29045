//! `M` could mean months or minutes.

use fence_runtime::{Error, FenceCtx, fenced_job};
use sqlx::Sqlite;

#[fenced_job(lease = "ui:options", every = "1M")]
async fn job(ctx: &FenceCtx<Sqlite>) -> Result<(), Error> {
    ctx.check().await.map(drop)
}

fn main() {}

// Correction:
//- #[fenced_job(lease = "ui:options", every = "1M")]
//+ #[fenced_job(lease = "ui:options", every = "1 day", offset = "03:00", ttl = "PT30S")]
