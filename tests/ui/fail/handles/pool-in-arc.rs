//! A shared pool is a pool.

use fence_runtime::{Error, FenceCtx, fenced_job};
use std::sync::Arc;

use sqlx::{PgPool, Postgres};

#[fenced_job(lease = "ui:pool-in-arc")]
async fn job(ctx: &FenceCtx<Postgres>, arg: Arc<PgPool>) -> Result<(), Error> {
    let _ = arg;
    ctx.check().await.map(drop)
}

fn main() {}

// Correction:
//- arg: Arc<PgPool>
//+ arg: Arc<Vec<i64>>
