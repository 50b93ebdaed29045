//! A terminal write cannot be called with a transaction of a pool.

use fence_runtime::{Error, Fence, FencedTx, Written, terminal_write};
use sqlx::Sqlite;

#[terminal_write]
async fn finish(tx: &mut FencedTx<'_, Sqlite>) -> Result<Written, Error> {
    tx.terminal(sqlx::query("UPDATE runs SET status = 'done'")).await
}

async fn handler(fence: &Fence<Sqlite>) -> sqlx::Result<()> {
    let pool = fence.unfenced("http handler");
    finish(&mut pool.begin().await?).await?;
    Ok(())
}

fn main() {}

// Correction:
//- use fence_runtime::{Error, Fence, FencedTx, Written, terminal_write};
//+ use fence_runtime::{Error, Fence, FenceCtx, FencedTx, Written, fenced_job, terminal_write};

//- async fn handler(fence: &Fence<Sqlite>) -> sqlx::Result<()> {
//-     let pool = fence.unfenced("http handler");
//-     finish(&mut pool.begin().await?).await?;
//+ #[fenced_job(lease = "ui:raw-transaction")]
//+ async fn job(ctx: &FenceCtx<Sqlite>) -> Result<(), Error> {
//+     ctx.transaction(async |tx| finish(tx).await).await?;
//+     Ok(())
//+ }
//+
//+ async fn handler(fence: &Fence<Sqlite>) -> anyhow::Result<()> {
//+     fence.run(job()).await?;
