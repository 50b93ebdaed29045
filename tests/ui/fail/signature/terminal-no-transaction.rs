//! Nothing in its place.

use fence_runtime::{Error, Written, terminal_write};

#[terminal_write]
async fn finish() -> Result<Written, Error> {
    unreachable!()
}

fn main() {}

// Correction:
//- use fence_runtime::{Error, Written, terminal_write};
//+ use fence_runtime::{Error, FencedTx, Written, terminal_write};

//- async fn finish() -> Result<Written, Error> {
//-     unreachable!()
//+ async fn finish(tx: &mut FencedTx<'_, sqlx::Sqlite>) -> Result<Written, Error> {
//+     tx.terminal(sqlx::query("DELETE FROM runs")).await
