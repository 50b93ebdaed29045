//! An alias hides nothing.

use fence_runtime::{Error, FenceCtx, fenced_job};
use sqlx::{Sqlite, SqlitePool};
type Handle = SqlitePool;
type Handles = Vec<i64>;

#[fenced_job(lease = "ui:pool-alias")]
async fn job(ctx: &FenceCtx<Sqlite>, arg: &Handle) -> Result<(), Error> {
    let _ = arg;
    ctx.check().await.map(drop)
}

fn main() {}

// Correction:
//- arg: &Handle
//+ arg: &Handles
