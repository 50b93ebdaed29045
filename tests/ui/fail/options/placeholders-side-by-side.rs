//! Different values would make one name.

use fence_runtime::{Error, FenceCtx, fenced_job};
use sqlx::Sqlite;

#[fenced_job(lease = "tenant:{a}{b}")]
async fn job(ctx: &FenceCtx<Sqlite>, a: i64, b: i64) -> Result<(), Error> {
    let _ = (a, b);
    ctx.check().await.map(drop)
}

fn main() {}

// Correction:
//- #[fenced_job(lease = "tenant:{a}{b}")]
//+ #[fenced_job(lease = "tenant:{a}:{b}")]
