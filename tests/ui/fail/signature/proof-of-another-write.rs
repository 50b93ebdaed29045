//! It returns what another write has proved, and writes nothing.

use fence_runtime::{Error, FencedTx, Written, terminal_write};
use sqlx::Sqlite;

#[terminal_write]
async fn finish(tx: &mut FencedTx<'_, Sqlite>, claimed: Written) -> Result<Written, Error> {
    let _ = tx;
    Ok(claimed)
}

fn main() {}

// Correction:
//- async fn finish(tx: &mut FencedTx<'_, Sqlite>, claimed: Written) -> Result<Written, Error> {
//-     let _ = tx;
//-     Ok(claimed)
//+ async fn finish(tx: &mut FencedTx<'_, Sqlite>, claimed: u64) -> Result<Written, Error> {
//+     tx.terminal(sqlx::query("UPDATE runs SET claimed = ?").bind(claimed as i64)).await
