//! The proof is returned.

use fence_runtime::{FencedTx, terminal_write};
use sqlx::Sqlite;

#[terminal_write]
async fn finish(tx: &mut FencedTx<'_, Sqlite>) {
    let _ = tx.terminal(sqlx::query("DELETE FROM runs")).await;
}

fn main() {}

// Correction:
//- use fence_runtime::{FencedTx, terminal_write};
//+ use fence_runtime::{Error, FencedTx, Written, terminal_write};

//- async fn finish(tx: &mut FencedTx<'_, Sqlite>) {
//-     let _ = tx.terminal(sqlx::query("DELETE FROM runs")).await;
//+ async fn finish(tx: &mut FencedTx<'_, Sqlite>) -> Result<Written, Error> {
//+     tx.terminal(sqlx::query("DELETE FROM runs")).await
