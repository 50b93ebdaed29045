//! What makes a pool.

use fence_runtime::{Error, FenceCtx, fenced_job};
use sqlx::{Postgres, pool::PoolOptions};

#[fenced_job(lease = "ui:pool-options")]
async fn job(ctx: &FenceCtx<Postgres>, arg: PoolOptions<Postgres>) -> Result<(), Error> {
    let _ = arg;
    ctx.check().await.map(drop)
}

fn main() {}

// Correction:
//- arg: PoolOptions<Postgres>
//+ arg: Vec<u32>
