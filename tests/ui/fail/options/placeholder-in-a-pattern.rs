//! A name is made of whole parameters.

use fence_runtime::{Error, FenceCtx, fenced_job};
use sqlx::Sqlite;

#[fenced_job(lease = "ui:{tenant}")]
async fn job(ctx: &FenceCtx<Sqlite>, (tenant, _run): (i64, i64)) -> Result<(), Error> {
    let _ = tenant;
    ctx.check().await.map(drop)
}

fn main() {}

// Correction:
//- (tenant, _run): (i64, i64)
//+ tenant: i64, _run: i64
