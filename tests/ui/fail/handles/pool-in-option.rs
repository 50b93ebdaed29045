//! A pool that may be there is a pool.

use fence_runtime::{Error, FenceCtx, fenced_job};
use sqlx::{PgPool, Postgres};

#[fenced_job(lease = "ui:pool-in-option")]
async fn job(ctx: &FenceCtx<Postgres>, arg: Option<&PgPool>) -> Result<(), Error> {
    let _ = arg;
    ctx.check().await.map(drop)
}

fn main() {}

// Correction:
//- arg: Option<&PgPool>
//+ arg: Option<&i64>
