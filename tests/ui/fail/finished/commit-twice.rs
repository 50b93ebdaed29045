//! It is committed once.

use fence_runtime::{Error, FenceCtx, fenced_job};
use sqlx::Sqlite;

#[fenced_job(lease = "ui:commit-twice")]
async fn job(ctx: &FenceCtx<Sqlite>) -> Result<(), Error> {
    let tx = ctx.begin().await?;
    tx.commit().await?;
    tx.commit().await
}

fn main() {}

// Correction:
//- tx.commit().await?;
