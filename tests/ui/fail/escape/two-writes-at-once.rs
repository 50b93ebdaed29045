//! One transaction does one thing after the other.

use fence_runtime::{Error, FenceCtx, fenced_job};
use sqlx::Sqlite;

#[fenced_job(lease = "ui:two-writes-at-once")]
async fn job(ctx: &FenceCtx<Sqlite>) -> Result<(), Error> {
    let mut tx = ctx.begin().await?;
    let first = tx.terminal(sqlx::query("DELETE FROM parts"));
    let second = tx.terminal(sqlx::query("DELETE FROM runs"));
    first.await?;
    second.await?;
    tx.commit().await
}

fn main() {}

// Correction:
//-     let second = tx.terminal(sqlx::query("DELETE FROM runs"));
//-     first.await?;
//+     first.await?;
//+     let second = tx.terminal(sqlx::query("DELETE FROM runs"));
