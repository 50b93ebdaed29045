//! Several pools.

use fence_runtime::{Error, FenceCtx, fenced_job};
use sqlx::{PgPool, Postgres};

#[fenced_job(lease = "ui:pool-in-vec")]
async fn job(ctx: &FenceCtx<Postgres>, arg: &[PgPool]) -> Result<(), Error> {
    let _ = arg;
    ctx.check().await.map(drop)
}

fn main() {}

// Correction:
//- arg: &[PgPool]
//+ arg: &[i64]
