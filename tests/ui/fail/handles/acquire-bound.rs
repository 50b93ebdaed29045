//! What can be asked for a connection.

use fence_runtime::{Error, FenceCtx, fenced_job};
use sqlx::Sqlite;

#[fenced_job(lease = "ui:acquire-bound")]
async fn job<'a>(
    ctx: &FenceCtx<Sqlite>,
    arg: impl sqlx::Acquire<'a, Database = Sqlite> + Send,
) -> Result<(), Error> {
    let _ = arg;
    ctx.check().await.map(drop)
}

fn main() {}

// Correction:
//- arg: impl sqlx::Acquire<'a, Database = Sqlite> + Send,
//+ arg: impl Iterator<Item = &'a str> + Send,
