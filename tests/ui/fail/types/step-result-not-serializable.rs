//! A later attempt could not get this result.

use fence_runtime::{Error, FenceCtx, fenced_job};
use sqlx::Sqlite;

#[fenced_job(lease = "ui:step-result", once = "pay")]
async fn job(ctx: &FenceCtx<Sqlite>) -> Result<(), Error> {
    ctx.step("debit", async |tx| tx.terminal(sqlx::query("DELETE FROM a")).await)
        // The compiler repeats the errors for this line.
        .await?;
    Ok(())
}

fn main() {}

// Correction:
//- tx.terminal(sqlx::query("DELETE FROM a")).await
//+ tx.terminal(sqlx::query("DELETE FROM a")).await.map(drop)
