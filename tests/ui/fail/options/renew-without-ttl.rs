//! Which `ttl` it would go with is known only when the job runs.

use fence_runtime::{Error, FenceCtx, fenced_job};
use sqlx::Sqlite;

#[fenced_job(lease = "ui:options", renew = "20s")]
async fn job(ctx: &FenceCtx<Sqlite>) -> Result<(), Error> {
    ctx.check().await.map(drop)
}

fn main() {}

// Correction:
//- #[fenced_job(lease = "ui:options", renew = "20s")]
//+ #[fenced_job(lease = "ui:options", ttl = "1m", renew = "20s")]
