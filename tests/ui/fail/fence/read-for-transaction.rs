//! A read is no transaction that writes.

use fence_runtime::{Error, FenceCtx, FencedTx, Written, fenced_job, terminal_write};
use sqlx::Sqlite;

#[terminal_write]
async fn finish(tx: &mut FencedTx<'_, Sqlite>) -> Result<Written, Error> {
    tx.terminal(sqlx::query("UPDATE runs SET status = 'done'")).await
}

#[fenced_job(lease = "ui:read-for-transaction")]
async fn job(ctx: &FenceCtx<Sqlite>) -> Result<(), Error> {
    let mut read = ctx.read().await?;
    finish(&mut read).await?;
    read.close().await
}

fn main() {}

// Correction:
//-     let mut read = ctx.read().await?;
//-     finish(&mut read).await?;
//-     read.close().await
//+     let mut tx = ctx.begin().await?;
//+     finish(&mut tx).await?;
//+     tx.commit().await
