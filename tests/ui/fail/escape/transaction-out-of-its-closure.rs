//! What `transaction` lends it takes back.

use fence_runtime::{Error, FenceCtx, fenced_job};
use sqlx::Sqlite;

#[fenced_job(lease = "ui:transaction-out")]
async fn job(ctx: &FenceCtx<Sqlite>) -> Result<(), Error> {
    let tx = ctx.transaction(async |tx| Ok::<_, Error>(tx)).await?;
    let _ = tx.fence_token();
    Ok(())
}

fn main() {}

// Correction:
//-     let tx = ctx.transaction(async |tx| Ok::<_, Error>(tx)).await?;
//-     let _ = tx.fence_token();
//+     let token = ctx.transaction(async |tx| Ok::<_, Error>(tx.fence_token())).await?;
//+     let _ = token;
