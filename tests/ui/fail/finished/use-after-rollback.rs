//! So is one that was rolled back.

use fence_runtime::{Error, FenceCtx, fenced_job};
use sqlx::Sqlite;

#[fenced_job(lease = "ui:use-after-rollback")]
async fn job(ctx: &FenceCtx<Sqlite>) -> Result<(), Error> {
    let tx = ctx.begin().await?;
    tx.rollback().await;
    tx.commit().await
}

fn main() {}

// Correction:
//-     let tx = ctx.begin().await?;
//-     tx.rollback().await;
//+     let mut tx = ctx.begin().await?;
//+     tx.rollback().await;
//+     tx = ctx.begin().await?;
