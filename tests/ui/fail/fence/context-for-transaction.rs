//! A context is no transaction.

use fence_runtime::{Error, FenceCtx, FencedTx, Written, fenced_job, terminal_write};
use sqlx::Sqlite;

#[terminal_write]
async fn finish(tx: &mut FencedTx<'_, Sqlite>) -> Result<Written, Error> {
    tx.terminal(sqlx::query("UPDATE runs SET status = 'done'")).await
}

#[fenced_job(lease = "ui:context-for-transaction")]
async fn job(ctx: &FenceCtx<Sqlite>) -> Result<(), Error> {
    finish(ctx).await?;
    Ok(())
}

fn main() {}

// Correction:
//- finish(ctx).await?;
//+ ctx.transaction(async |tx| finish(tx).await).await?;
