//! A pool beside something else.

use fence_runtime::{Error, FenceCtx, fenced_job};
use sqlx::{PgPool, Postgres};

#[fenced_job(lease = "ui:pool-in-tuple")]
async fn job(ctx: &FenceCtx<Postgres>, arg: (i64, PgPool)) -> Result<(), Error> {
    let _ = arg;
    ctx.check().await.map(drop)
}

fn main() {}

// Correction:
//- arg: (i64, PgPool)
//+ arg: (i64, i64)
