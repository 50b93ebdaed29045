//! And not nothing.

use fence_runtime::{FencedTx, terminal_write};
use sqlx::Sqlite;

#[terminal_write]
async fn finish(tx: &mut FencedTx<'_, Sqlite>) -> sqlx::Result<()> {
    tx.terminal(sqlx::query("DELETE FROM runs")).await?;
    Ok(())
}

fn main() {}

// Correction:
//- use fence_runtime::{FencedTx, terminal_write};
//+ use fence_runtime::{FencedTx, Written, terminal_write};

//- async fn finish(tx: &mut FencedTx<'_, Sqlite>) -> sqlx::Result<()> {
//-     tx.terminal(sqlx::query("DELETE FROM runs")).await?;
//-     Ok(())
//+ async fn finish(tx: &mut FencedTx<'_, Sqlite>) -> sqlx::Result<Written> {
//+     Ok(tx.terminal(sqlx::query("DELETE FROM runs")).await?)
