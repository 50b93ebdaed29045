//! A placeholder is a parameter.

use fence_runtime::{Error, FenceCtx, fenced_job};
use sqlx::Sqlite;

#[fenced_job(lease = "tenant:{tenant}")]
async fn job(ctx: &FenceCtx<Sqlite>, tenant_id: i64) -> Result<(), Error> {
    let _ = tenant_id;
    ctx.check().await.map(drop)
}

fn main() {}

// Correction:
//- #[fenced_job(lease = "tenant:{tenant}")]
//+ #[fenced_job(lease = "tenant:{tenant_id}")]
