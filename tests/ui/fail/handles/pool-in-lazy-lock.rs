//! A pool that is made when it is needed.

use fence_runtime::{Error, FenceCtx, fenced_job};
use std::sync::LazyLock;

use sqlx::{PgPool, Postgres};

#[fenced_job(lease = "ui:pool-in-lazy-lock")]
async fn job(ctx: &FenceCtx<Postgres>, arg: &LazyLock<PgPool>) -> Result<(), Error> {
    let _ = arg;
    ctx.check().await.map(drop)
}

fn main() {}

// Correction:
//- arg: &LazyLock<PgPool>
//+ arg: &LazyLock<i64>
