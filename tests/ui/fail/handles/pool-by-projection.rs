//! A type that is named by another one.

use fence_runtime::{Error, FenceCtx, fenced_job};
use sqlx::{Sqlite, SqlitePool};

#[fenced_job(lease = "ui:pool-by-projection")]
async fn job(
    ctx: &FenceCtx<Sqlite>,
    arg: <Vec<SqlitePool> as IntoIterator>::IntoIter,
) -> Result<(), Error> {
    let _ = arg;
    ctx.check().await.map(drop)
}

fn main() {}

// Correction:
//- arg: <Vec<SqlitePool> as IntoIterator>::IntoIter,
//+ arg: <Vec<i64> as IntoIterator>::IntoIter,
