//! A connection that is locked already.

use fence_runtime::{Error, FenceCtx, fenced_job};
use sqlx::{Sqlite, SqliteConnection};
use tokio::sync::MutexGuard;

#[fenced_job(lease = "ui:connection-in-guard")]
async fn job(ctx: &FenceCtx<Sqlite>, arg: MutexGuard<'_, SqliteConnection>) -> Result<(), Error> {
    let _ = arg;
    ctx.check().await.map(drop)
}

fn main() {}

// Correction:
//- arg: MutexGuard<'_, SqliteConnection>
//+ arg: MutexGuard<'_, i64>
