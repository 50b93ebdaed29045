//! A generic argument that promises to be an executor.

use fence_runtime::{Error, FenceCtx, fenced_job};
use sqlx::{Sqlite, SqliteExecutor};

#[fenced_job(lease = "ui:executor-bound")]
async fn job(ctx: &FenceCtx<Sqlite>, arg: impl SqliteExecutor<'_> + Send) -> Result<(), Error> {
    let _ = arg;
    ctx.check().await.map(drop)
}

fn main() {}

// Correction:
//- arg: impl SqliteExecutor<'_> + Send
//+ arg: impl Iterator<Item = i64> + Send
