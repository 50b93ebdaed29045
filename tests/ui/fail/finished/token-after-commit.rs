//! Even its token is asked for before; the context has it too.

use fence_runtime::{Error, FenceCtx, fenced_job};
use sqlx::Sqlite;

#[fenced_job(lease = "ui:token-after-commit")]
async fn job(ctx: &FenceCtx<Sqlite>) -> Result<i64, Error> {
    let tx = ctx.begin().await?;
    tx.commit().await?;
    Ok(tx.fence_token().get())
}

fn main() {}

// Correction:
//- Ok(tx.fence_token().get())
//+ Ok(ctx.fence_token().get())
