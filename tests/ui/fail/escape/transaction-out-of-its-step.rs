//! A step lends its transaction only to its closure.

use fence_runtime::{Error, FenceCtx, fenced_job};
use sqlx::Sqlite;

#[fenced_job(lease = "ui:step-out", once = "pay")]
async fn job(ctx: &FenceCtx<Sqlite>) -> Result<bool, Error> {
    let mut kept = None;
    ctx.step("debit", async |tx| {
        kept = Some(tx);
        Ok::<_, Error>(())
    })
    .await?;
    Ok(kept.is_some())
}

fn main() {}

// Correction:
//- kept = Some(tx);
//+ kept = Some(tx.fence_token());
