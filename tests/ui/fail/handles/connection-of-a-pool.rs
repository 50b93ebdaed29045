//! A connection out of a pool.

use fence_runtime::{Error, FenceCtx, fenced_job};
use sqlx::{MySql, pool::PoolConnection};

#[fenced_job(lease = "ui:connection-of-a-pool")]
async fn job(ctx: &FenceCtx<MySql>, arg: PoolConnection<MySql>) -> Result<(), Error> {
    let _ = arg;
    ctx.check().await.map(drop)
}

fn main() {}

// Correction:
//- arg: PoolConnection<MySql>
//+ arg: Vec<i64>
