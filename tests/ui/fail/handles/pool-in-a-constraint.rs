//! What an iterator gives is bound, too.

use fence_runtime::{Error, FenceCtx, fenced_job};
use sqlx::{Sqlite, SqlitePool};

#[fenced_job(lease = "ui:pool-in-a-constraint")]
async fn job(
    ctx: &FenceCtx<Sqlite>,
    arg: impl Iterator<Item: AsRef<SqlitePool>> + Send,
) -> Result<(), Error> {
    let _ = arg;
    ctx.check().await.map(drop)
}

fn main() {}

// Correction:
//- arg: impl Iterator<Item: AsRef<SqlitePool>> + Send,
//+ arg: impl Iterator<Item: AsRef<str>> + Send,
