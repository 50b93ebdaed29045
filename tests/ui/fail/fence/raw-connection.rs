//! Nor with a connection.

use fence_runtime::{Error, Fence, FencedTx, Written, terminal_write};
use sqlx::Sqlite;

#[terminal_write]
async fn finish(tx: &mut FencedTx<'_, Sqlite>) -> Result<Written, Error> {
    tx.terminal(sqlx::query("UPDATE runs SET status = 'done'")).await
}

async fn handler(fence: &Fence<Sqlite>) -> sqlx::Result<()> {
    let pool = fence.unfenced("http handler");
    finish(&mut *pool.acquire().await?).await?;
    Ok(())
}

fn main() {}

// Correction:
//- use fence_runtime::{Error, Fence, FencedTx, Written, terminal_write};
//+ use fence_runtime::{Error, FenceCtx, FencedTx, Written, fenced_job, terminal_write};

//- async fn handler(fence: &Fence<Sqlite>) -> sqlx::Result<()> {
//-     let pool = fence.unfenced("http handler");
//-     finish(&mut *pool.acquire().await?).await?;
//-     Ok(())
//+ #[fenced_job(lease = "ui:raw-connection")]
//+ async fn job(ctx: &FenceCtx<Sqlite>) -> Result<(), Error> {
//+     let mut tx = ctx.begin().await?;
//+     finish(&mut tx).await?;
//+     tx.commit().await
