//! A terminal write waits.

use fence_runtime::{Error, FencedTx, Written, terminal_write};
use sqlx::Sqlite;

#[terminal_write]
fn finish(tx: &mut FencedTx<'_, Sqlite>) -> Result<Written, Error> {
    let _ = tx;
    unreachable!()
}

fn main() {}

// Correction:
//- fn finish(tx: &mut FencedTx<'_, Sqlite>) -> Result<Written, Error> {
//-     let _ = tx;
//-     unreachable!()
//+ async fn finish(tx: &mut FencedTx<'_, Sqlite>) -> Result<Written, Error> {
//+     tx.terminal(sqlx::query("DELETE FROM runs")).await
