//! `fail/types/step-result-not-serializable.rs` without its mistake.

use fence_runtime::{Error, FenceCtx, fenced_job};
use sqlx::Sqlite;

#[fenced_job(lease = "ui:step-result", once = "pay")]
async fn job(ctx: &FenceCtx<Sqlite>) -> Result<(), Error> {
    ctx.step("debit", async |tx| tx.terminal(sqlx::query("DELETE FROM a")).await.map(drop)).await?;
    Ok(())
}

fn main() {}
