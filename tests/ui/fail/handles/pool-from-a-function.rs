//! A function that gives one away.

use fence_runtime::{Error, FenceCtx, fenced_job};
use sqlx::{Sqlite, SqlitePool};

#[fenced_job(lease = "ui:pool-from-a-function")]
async fn job(ctx: &FenceCtx<Sqlite>, arg: fn() -> SqlitePool) -> Result<(), Error> {
    let _ = arg;
    ctx.check().await.map(drop)
}

fn main() {}

// Correction:
//- -> SqlitePool
//+ -> i64
