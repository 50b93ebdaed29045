//! A task with a transaction.

use fence_runtime::{Error, FenceCtx, fenced_job};
use sqlx::Sqlite;

#[fenced_job(lease = "ui:transaction-spawned")]
async fn job(ctx: &FenceCtx<Sqlite>) -> Result<(), Error> {
    let tx = ctx.begin().await?;
    tokio::spawn(tx.commit());
    Ok(())
}

fn main() {}

// Correction:
//-     tokio::spawn(tx.commit());
//-     Ok(())
//+     tx.commit().await
