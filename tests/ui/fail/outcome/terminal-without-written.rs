//! A terminal write returns the proof that a row changed, not a count.

use fence_runtime::{Error, FencedTx, terminal_write};
use sqlx::Sqlite;

#[terminal_write]
async fn finish(tx: &mut FencedTx<'_, Sqlite>, run: i64) -> Result<u64, Error> {
    Ok(tx.terminal(sqlx::query("DELETE FROM runs WHERE id = ?").bind(run)).await?.rows())
}

fn main() {}

// Correction:
//- use fence_runtime::{Error, FencedTx, terminal_write};
//+ use fence_runtime::{Error, FencedTx, Written, terminal_write};

//- async fn finish(tx: &mut FencedTx<'_, Sqlite>, run: i64) -> Result<u64, Error> {
//-     Ok(tx.terminal(sqlx::query("DELETE FROM runs WHERE id = ?").bind(run)).await?.rows())
//+ async fn finish(tx: &mut FencedTx<'_, Sqlite>, run: i64) -> Result<Written, Error> {
//+     tx.terminal(sqlx::query("DELETE FROM runs WHERE id = ?").bind(run)).await
