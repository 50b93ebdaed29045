//! A closure that gives one away.

use fence_runtime::{Error, FenceCtx, fenced_job};
use sqlx::{Sqlite, SqlitePool};

#[fenced_job(lease = "ui:pool-from-a-closure")]
async fn job(ctx: &FenceCtx<Sqlite>, arg: impl Fn(i64) -> SqlitePool + Send) -> Result<(), Error> {
    let _ = arg;
    ctx.check().await.map(drop)
}

fn main() {}

// Correction:
//- -> SqlitePool + Send
//+ -> i64 + Send
