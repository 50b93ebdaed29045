//! Who lends the transaction commits it.

use fence_runtime::{Error, FenceCtx, fenced_job};
use sqlx::Sqlite;

#[fenced_job(lease = "ui:commit-inside")]
async fn job(ctx: &FenceCtx<Sqlite>) -> Result<(), Error> {
    ctx.transaction(async |tx| {
        tx.terminal(sqlx::query("UPDATE runs SET status = 'done'")).await?;
        tx.commit().await
    })
    .await
}

fn main() {}

// Correction:
//- tx.commit().await
//+ Ok::<_, Error>(())
