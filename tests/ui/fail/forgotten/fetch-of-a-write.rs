//! A write that returns rows must be fetched and awaited.

use fence_runtime::{Error, FenceCtx, fenced_job};

#[fenced_job(lease = "ui:forgotten")]
async fn job(ctx: &FenceCtx<sqlx::Sqlite>) -> Result<(), Error> {
    let delete = || sqlx::query("DELETE FROM runs RETURNING id");
    let mut tx = ctx.begin().await?;
    tx.terminal_returning(delete());
    tx.terminal_returning(delete()).fetch_one();
    tx.commit().await
}

fn main() {}

// Correction:
//-     tx.terminal_returning(delete());
//-     tx.terminal_returning(delete()).fetch_one();
//+     tx.terminal_returning(delete()).fetch_all().await?;
//+     tx.terminal_returning(delete()).fetch_one().await?;
